// What the nodes of a group really have, offered where a field asks for it.
import { useQueries } from '@tanstack/react-query'
import { useMemo } from 'react'
import { ask } from '../api/client'
import { type InventoryResponse, Nodes } from '../generated/hasys/v1/api_pb'
import { general } from './context'
import type { Manifest } from './manifests'

const KEPT = 60_000
/** Of Debian's fence-agents: those that most people need. */
const AGENTS = [
  'fence_ipmilan',
  'fence_redfish',
  'fence_idrac',
  'fence_ilo5_ssh',
  'fence_apc_snmp',
  'fence_virsh',
  'fence_vmware_rest',
]

/** Of those nodes that answer. An editor is told of interfaces alone, and chooses the rest from what his group has. */
export function useInventories(cluster: string, nodes: readonly string[]): readonly InventoryResponse[] {
  return useQueries({
    queries: nodes.map((node) => ({
      queryKey: ['inventory', cluster, node],
      queryFn: () => ask(Nodes.method.inventory, { node }, cluster),
      staleTime: KEPT,
      retry: false,
    })),
    combine: combined,
  })
}

const combined = (answers: { data?: InventoryResponse }[]) =>
  answers.flatMap(({ data }) => (data ? [data] : []))

type Offers = (path: string) => readonly string[]

/** `own`: the object whose fields they are. */
export function useOffers(
  own: Manifest | undefined,
  items: readonly Manifest[],
  members: readonly string[],
  inventories: readonly InventoryResponse[],
): Offers {
  return useMemo(() => {
    const made = offersOf(own, items, members, inventories)
    return (path) => [...new Set(made(general(path)))].filter(Boolean).sort()
  }, [own, items, members, inventories])
}

function offersOf(
  own: Manifest | undefined,
  items: readonly Manifest[],
  members: readonly string[],
  inventories: readonly InventoryResponse[],
): Offers {
  const named = (fits: (one: Manifest) => boolean) => items.filter(fits).map((one) => one.metadata.name)
  const said = (field: string) => items.flatMap((one) => one.spec[field] ?? [])
  const step = (one: Manifest) => one.kind !== 'Group' && one.kind !== 'Monitor'
  const there = (pick: (one: InventoryResponse) => readonly string[]) => inventories.flatMap(pick)
  return (path) => {
    if (path === 'spec.after[]' || path === 'spec.after')
      return named((one) => step(one) && one.metadata.name !== own?.metadata.name)
    if (path === 'spec.nodes[].name') return members
    if (own?.kind === 'Fencing' && path === 'spec.nodes')
      return members.filter((name) => name !== own.metadata.name)
    if (path === 'spec.agent') return AGENTS
    if (path === 'spec.profile') return ['default', 'fast', 'wan']
    if (path === 'spec.failover.gates') return named((one) => one.kind === 'Monitor')
    if (path === 'spec.restart.resource') return named(step)
    if (path === 'spec.virtualIP.resources') return named((one) => one.kind === 'VirtualIP')
    if (path === 'spec.replication.volume') return named((one) => one.kind === 'ReplicatedVolume')
    if (path === 'spec.device' && own?.kind === 'SharedDisk')
      return there((one) =>
        one.disks.filter((disk) => !disk.mounted && disk.kind !== 'rom').map((disk) => disk.stable),
      )
    const things = thingsAt(own?.kind ?? '', path)
    if (things) return [...there(things), ...(path === 'spec.service.unit' ? said('unit') : [])]
    if (path === 'spec.mount.paths' || path === 'spec.volume.path')
      return [...there((one) => one.fileSystems.map(({ point }) => point)), ...said('mountPoint')]
    return []
  }
}

type Things = (one: InventoryResponse) => readonly string[]

/** What a machine must have for this field; undefined: the field names nothing of a machine. */
function thingsAt(kind: string, path: string): Things | undefined {
  if (/^spec\.(interface|traffic\.interface|network\.interfaces)/.test(path))
    return (one) => one.interfaces.map(({ name }) => name).filter((name) => name !== 'lo')
  if (path === 'spec.device' && kind === 'SharedDisk')
    return (one) => one.disks.flatMap((disk) => [disk.path, disk.stable])
  if (path === 'spec.drbdResource') return (one) => one.drbd
  if (path === 'spec.unit' || path === 'spec.service.unit') return (one) => one.units.map(({ name }) => name)
  if (/\.user$/.test(path)) return (one) => one.users
  return undefined
}

/** Nodes that may run the group and lack what the field names. */
export function lacking(
  kind: string,
  path: string,
  value: string,
  nodes: readonly string[],
  inventories: readonly InventoryResponse[],
): string[] {
  const things = thingsAt(kind, general(path))
  if (!things || !value || /^\d+$/.test(value)) return []
  const template = value.replace(/@.*(?=\.\w+$)/, '@') // postgresql@15-main.service is made from postgresql@.service
  return inventories
    .filter(({ node }) => nodes.includes(node))
    .filter((one) => one.users.length > 0 || things(one).length > 0) // else it does not tell this person
    .filter((one) => !things(one).some((name) => name === value || name === template))
    .map(({ node }) => node)
    .sort()
}
