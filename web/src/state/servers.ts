// Pure functions for the pages that add, replace and patch nodes.
import type { GroupView, NodeView, RollingView, Task } from '../generated/hasys/v1/api_pb'
import type { Cluster } from './snapshot'

const NODE_NAME = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/
const CURRENT_REPLICA_STATES = ['Writing', 'Primary', 'InStep', 'Following']

export const isValidNodeName = (name: string) => NODE_NAME.test(name)
export const isNodeRunning = (node: NodeView | undefined) =>
  node?.state === 'Ready' || node?.state === 'Drained'

/** Return the groups of a cluster by name. */
export function getGroupViews(cluster: Cluster): GroupView[] {
  return [...cluster.groups.values()]
    .flatMap(({ view }) => (view ? [view] : []))
    .sort((a, b) => a.name.localeCompare(b.name))
}

/** Return whether the user must look for the join command in the output, because an older node runs the task. */
export const hasOnlyOutput = (task: Task) => task.joinCommand === undefined && task.output !== ''

export interface JoinRequest {
  /** The name of the new machine. */
  name: string
  /** The member that it replaces, if any. */
  old?: string
  /** True if the command waits for the machine and its replicas. */
  waits: boolean
}

/** Return what a task does, or undefined if it issues no join token. */
export function parseJoinTask(task: Task): JoinRequest | undefined {
  const words = task.spec?.arguments ?? []
  const [command, first = '', second = '', third = ''] = words
  if (command !== 'node') return undefined
  if (first === 'invite') return { name: second, waits: false }
  if (first === 'replace') return { name: third, old: second, waits: true }
  return first === 'add' ? { name: second, waits: words.includes('--include') } : undefined
}

/** Return whether the node is a Standby or the Active of the group, with current replicas. */
export function isInSync(group: GroupView, node: string): boolean {
  if (group.stopped) return node in group.nodes
  const replicas = group.resources.flatMap((resource) => [
    ...resource.copies,
    ...(resource.database?.replicas ?? []),
  ])
  return (
    ['Standby', 'Active'].includes(group.nodes[node] ?? '') &&
    replicas.every((replica) => replica.node !== node || CURRENT_REPLICA_STATES.includes(replica.state))
  )
}

/** Return the nodes in the order in which `hasys cluster patch` patches them: Standbys, witnesses, then Actives. */
export function sortForPatching(cluster: Cluster): NodeView[] {
  const groups = getGroupViews(cluster).filter((group) => !group.seats.length)
  const countActive = (node: NodeView) => groups.filter((group) => group.active === node.name).length
  const isWitness = (node: NodeView) => Number(node.role === 'Witness')
  return [...cluster.nodes.values()].sort(
    (a, b) => countActive(a) - countActive(b) || isWitness(a) - isWitness(b) || (a.name < b.name ? -1 : 1),
  )
}

const PATCH_COMMANDS: [RegExp, string][] = [
  [
    /debian|ubuntu/i,
    'apt-get update && apt-get -y -o Dpkg::Options::=--force-confold --with-new-pkgs upgrade',
  ],
  [/red hat|rhel|rocky|alma|centos|oracle|fedora|amazon|navix/i, 'dnf -y upgrade'],
  [/suse|sles/i, 'zypper --non-interactive update'],
]

/** Return the command that installs updates on these systems, or an empty string if no single one is known. */
export function suggestPatchCommand(systems: string[]): string {
  const commands = new Set(
    systems.map((system) => PATCH_COMMANDS.find(([name]) => name.test(system))?.[1] ?? ''),
  )
  return commands.size === 1 ? ([...commands][0] ?? '') : ''
}

/** Return the command of a run as the user typed it. */
export function formatRollingCommand({ command }: RollingView): string {
  return command[0] === 'sh' && command[1] === '-c' ? (command[2] ?? '') : command.join(' ')
}

/** Return the node that an unfinished command replaces under its own name, or an empty string. */
export function getReplacedNode({ name }: { name: string }): string {
  return name.match(/^unfinished-replace\.(.+)/)?.[1] ?? ''
}
