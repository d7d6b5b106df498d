// The OCF resource agents of a cluster's nodes, and the check of resources against their metadata.
// hasys/workflows/manifests/ocf_check.py applies the same rules to `hasys apply`.
import { useQueries, useQuery } from '@tanstack/react-query'
import { hasCode, rpc } from '../api/client'
import {
  type DescribeOcfAgentResponse,
  type Fault,
  Nodes,
  type OcfAgentParameter,
} from '../generated/hasys/v1/api_pb'
import type { Object$, OcfResource } from '../generated/hasys/v1/objects_pb'
import { diffValues, getManifestKey, type Manifest } from './manifests'

const AGENTS_STALE_MS = 60_000
/** The spellings of a boolean. Some agents understand only the pair that their default belongs to. */
const BOOLEAN_PAIRS = [
  ['true', 'false'],
  ['yes', 'no'],
  ['on', 'off'],
  ['1', '0'],
] as const

/** Return the agents that the nodes have, and the metadata of `agent` from the first node that has it. */
export function useOcfAgent(cluster: string, nodes: readonly string[], agent: string) {
  const queries = useQueries({
    queries: nodes.map((node) => ({
      queryKey: ['ocfAgents', cluster, node],
      queryFn: () => rpc(Nodes.method.listOcfAgents, { node }, cluster),
      staleTime: AGENTS_STALE_MS,
      retry: false,
    })),
  })
  const lists = queries.flatMap(({ data }) => data ?? [])
  const node = lists.find(({ agents }) => agents.includes(agent))?.node
  const metadata = useQuery({
    queryKey: ['ocfAgent', cluster, agent, node],
    queryFn: () => rpc(Nodes.method.describeOcfAgent, { node, agent }, cluster),
    enabled: node !== undefined,
    staleTime: AGENTS_STALE_MS,
    retry: false,
  })
  return {
    installed: [...new Set(lists.flatMap(({ agents }) => agents))].sort(),
    /** The nodes that responded and do not have `agent`. */
    missingOn: lists.filter(({ agents }) => !agents.includes(agent)).map((list) => list.node),
    hasListError: queries.length > 0 && queries.every(({ isError }) => isError),
    isLoading: metadata.isLoading || (node === undefined && queries.some(({ isLoading }) => isLoading)),
    metadata: metadata.data,
    error: metadata.error?.message,
  }
}

/** Return the values to suggest for a parameter. */
export function getParameterChoices({
  type,
  choices,
  defaultValue,
}: Pick<OcfAgentParameter, 'type' | 'choices' | 'defaultValue'>): readonly string[] {
  if (type !== 'boolean') return [...new Set(choices)]
  const hasDefault = (pair: readonly string[]) => pair.includes(defaultValue.toLowerCase())
  return BOOLEAN_PAIRS.find(hasDefault) ?? BOOLEAN_PAIRS[0]
}

export interface AgentUse {
  readonly node: string
  readonly manifest: Manifest
}

/** Return each OCF resource with each node of its group, unless `original` has the same resource there. */
export function listNewAgentUses(items: readonly Manifest[], original: readonly Manifest[]): AgentUse[] {
  const known = listAgentUses(original)
  return listAgentUses(items).filter(
    ({ node, manifest }) =>
      !known.some(
        (use) =>
          use.node === node &&
          getManifestKey(use.manifest) === getManifestKey(manifest) &&
          !diffValues(use.manifest.spec, manifest.spec).length,
      ),
  )
}

function listAgentUses(items: readonly Manifest[]): AgentUse[] {
  const nodes: { name: string }[] = items.find(({ kind }) => kind === 'Group')?.spec.nodes ?? []
  return items
    .filter(({ kind }) => kind === 'OcfResource')
    .flatMap((manifest) => nodes.map(({ name }) => ({ node: name, manifest })))
}

export interface AgentCheck {
  readonly faults: readonly Fault[]
  readonly warnings: readonly Fault[]
  /** The uses whose node does not have the agent. */
  readonly missing: readonly AgentUse[]
  /** The nodes that did not respond, or that could not read the metadata. */
  readonly unchecked: readonly string[]
}

/** Have each node check the resources against its own agents. `objects` are the parsed manifests. */
export async function checkAgents(
  cluster: string,
  uses: readonly AgentUse[],
  objects: readonly Object$[],
): Promise<AgentCheck> {
  const resources = objects.flatMap(({ kind }): OcfResource[] =>
    kind.case === 'ocfResource' ? [kind.value] : [],
  )
  const responses: DescribeOcfAgentResponse[] = []
  const missing: AgentUse[] = []
  const unchecked = new Set<string>()
  const checkUse = async (use: AgentUse) => {
    const { node, manifest } = use
    const check = resources.filter(({ metadata }) => metadata?.name === manifest.metadata.name)
    try {
      const request = { node, agent: manifest.spec.agent, check }
      responses.push(await rpc(Nodes.method.describeOcfAgent, request, cluster))
    } catch (error) {
      if (hasCode(error, 'not-found')) missing.push(use)
      else unchecked.add(node)
    }
  }
  await Promise.all(uses.map(checkUse))
  return {
    faults: withoutDuplicates(responses.flatMap(({ faults }) => faults)),
    warnings: withoutDuplicates(responses.flatMap(({ warnings }) => warnings)),
    missing: uses.filter((use) => missing.includes(use)),
    unchecked: [...unchecked].sort(),
  }
}

/** Return each fault once, because nodes with the same agent report the same faults. */
function withoutDuplicates(faults: readonly Fault[]): Fault[] {
  const getKey = ({ key, field, message }: Fault) => JSON.stringify([key?.name, field, message])
  return [...new Map(faults.map((fault) => [getKey(fault), fault])).values()]
}
