// Find the programs that the changes need and that a node does not have. hasys/workflows/manifests/program_check.py
// applies the same rules to changes that need an approval.
import { rpc } from '../api/client'
import { Nodes } from '../generated/hasys/v1/api_pb'
import type { FieldData, Manifest } from './manifests'

/** The PATH of the programs that a node starts. */
const SEARCH_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
const COMMAND_FIELDS = ['command', 'start', 'stop', 'status']
const DATA_FIELDS: Record<string, string> = {
  SharedDisk: 'mountPoint',
  ReplicatedVolume: 'mountPoint',
  ReplicatedDirectory: 'path',
}

export interface ProgramUse {
  readonly node: string
  readonly program: string
  /** The paths at which the node looks for the program. */
  readonly candidates: readonly string[]
  readonly manifest: Manifest
  /** The path of the field that names the program. */
  readonly field: string
}

/** Return the programs that `items` need on each node, except those that `original` already needs there. */
export function listNewPrograms(items: readonly Manifest[], original: readonly Manifest[]): ProgramUse[] {
  const getKey = ({ node, candidates }: ProgramUse) => JSON.stringify([node, candidates])
  const known = new Set(listPrograms(original).map(getKey))
  return listPrograms(items).filter((use) => !known.has(getKey(use)))
}

function listPrograms(items: readonly Manifest[]): ProgramUse[] {
  return items
    .filter(({ kind }) => kind === 'Group')
    .flatMap((group) => {
      const members = items.filter(({ metadata }) => metadata.group === group.metadata.name)
      const data: string[] = members.flatMap(({ kind, spec }) => spec[DATA_FIELDS[kind] ?? ''] ?? [])
      const nodes: { name: string }[] = group.spec.nodes ?? []
      return (
        members
          .flatMap((manifest) =>
            findCommands(manifest.spec, 'spec').map((command) => ({ ...command, manifest })),
          )
          // A program among the group's data appears on a node only when the group starts there.
          .filter(
            ({ candidates }) =>
              !candidates.some((path) => data.some((directory) => path.startsWith(`${directory}/`))),
          )
          .flatMap((use) => nodes.map(({ name }) => ({ ...use, node: name })))
          .filter(({ manifest: { spec }, node }) => !spec.nodes?.length || spec.nodes.includes(node))
      )
    })
}

function findCommands(spec: FieldData, path: string): Pick<ProgramUse, 'program' | 'candidates' | 'field'>[] {
  if (typeof spec !== 'object' || spec === null) return []
  return Object.entries(spec).flatMap(([name, value]) => {
    const field = Array.isArray(spec) ? `${path}[${name}]` : `${path}.${name}`
    if (!COMMAND_FIELDS.includes(name) || !Array.isArray(value))
      return name === 'env' ? [] : findCommands(value, field)
    const program: string | undefined = value[0]
    if (!program) return []
    const relative = program.includes('/')
      ? [program]
      : String(spec.env?.PATH ?? SEARCH_PATH)
          .split(':')
          .map((directory) => `${directory || '.'}/${program}`)
    const candidates = relative.map((file) =>
      file.startsWith('/') ? file : `${spec.workingDirectory ?? ''}/${file}`,
    )
    return [{ program, candidates, field }]
  })
}

export interface ProgramCheck {
  readonly missing: readonly ProgramUse[]
  /** The nodes that did not respond, or that do not show their files to this user. */
  readonly unchecked: readonly string[]
}

/** Look for each program on its node. */
export async function checkPrograms(cluster: string, uses: readonly ProgramUse[]): Promise<ProgramCheck> {
  const found = await Promise.all(
    uses.map(async ({ node, candidates }) => {
      const inventory = await rpc(Nodes.method.inventory, { node, paths: [...candidates] }, cluster).catch(
        () => undefined,
      )
      return inventory?.paths.length ? inventory.paths.some(({ executable }) => executable) : undefined
    }),
  )
  return {
    missing: uses.filter((_, index) => found[index] === false),
    unchecked: [...new Set(uses.filter((_, index) => found[index] === undefined).map(({ node }) => node))],
  }
}
