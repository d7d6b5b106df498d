// Pure functions that decide which recovery actions fit the state of a cluster. The commands check again.
import { durationMs } from '@bufbuild/protobuf/wkt'
import type { GroupView, NodeView, ResourceView } from '../generated/hasys/v1/api_pb'
import type { Group } from '../generated/hasys/v1/objects_pb'
import { isWithOtherManager } from './adoption'
import { isAutoFailoverOff } from './health'
import type { Cluster } from './snapshot'

type Members = Pick<Cluster, 'nodes' | 'view'>

/** The time without contact after which `hasys cluster site recover` needs no statement that the other sites are off. */
const TAKEOVER_WAIT_MS = 600_000
/** An operator should wait for a pending start that is nearer than this. */
const IMMINENT_START_MS = 60_000
/** The reasons that end by themselves, or need a repair that their text names. */
const NOT_RECOVERABLE = ['LastNodeModeEnding', 'NotReleased', 'HolderDiskFailed', 'AwaitsAgent', 'PeerAlive']

export const isResponding = (node: NodeView) => node.state !== 'Lost'

/** Return the responding nodes that can run groups, optionally only those at one site. */
export function getRespondingNodes(cluster: Pick<Cluster, 'nodes'>, site?: string): string[] {
  return [...cluster.nodes.values()]
    .filter((node) => isResponding(node) && node.role !== 'Witness' && (site ?? node.site) === node.site)
    .map((node) => node.name)
    .sort()
}

/** Return the node for a command that can run anywhere: `preferred` if it responds, or else any that does. */
export function chooseCommandNode(cluster: Members, preferred = ''): string {
  const nodes = getRespondingNodes(cluster)
  return [preferred, cluster.view?.leader ?? ''].find((node) => nodes.includes(node)) ?? nodes[0] ?? ''
}

/** Return the nodes that can run `hasys recover`. Without a quorum, the chosen one will serve. */
export function getRecoveryNodes(cluster: Members): string[] {
  if (cluster.view?.quorum) return [chooseCommandNode(cluster)].filter(Boolean)
  const atPrimarySite = getRespondingNodes(cluster, cluster.view?.home)
  return atPrimarySite.length ? atPrimarySite : getRespondingNodes(cluster)
}

/** Return whether a node is about to start the group, or may well be running it. An operator could only do harm. */
export function needsNoOperator({ typedReason }: GroupView): boolean {
  return typedReason?.kind === 'StartPending' || typedReason?.kind === 'PeerAlive'
}

/** Return whether a group that should serve does not, and no start or move is under way. */
function isDown(view: GroupView): boolean {
  const isStuck = !view.heldBy && ['Blocked', 'Failed'].includes(view.phase)
  return (isStuck || view.typedReason?.kind === 'WritesBlocked') && !view.stopped && !isWithOtherManager(view)
}

/**
 * Return the responding nodes of a pair without a leader if none of them can start a group yet. At a boot, the store
 * responds before the guard and the agent, and only they know whether a group will start by itself.
 */
export function getUnreadyNodes(cluster: Members): string[] {
  const { view, nodes } = cluster
  if (!view || view.quorum || !(view.policy || view.absentVoter)) return []
  const names = getRespondingNodes(cluster)
  const isUnready = (name: string) => (view.observed ? nodes.get(name)?.agentDown : !view.member)
  return names.every(isUnready) ? names : []
}

/** Return whether a member that seems to be lost may well be serving, because the fault is on this side. */
function isExcluded({ messageCode, networkFaults }: NodeView): boolean {
  const faults = Object.values(networkFaults)
  const hasNoLink = faults.length > 0 && faults.every((fault) => fault === 'LINK')
  return messageCode === 'CertificateRefused' || (messageCode === 'CutOff' && hasNoLink)
}

function isStartImminent({ typedReason, startsIn }: GroupView): boolean {
  return typedReason?.kind === 'StartPending' && (!startsIn || durationMs(startsIn) < IMMINENT_START_MS)
}

/**
 * Return whether a group stays down without `hasys recover`, and that command has a step for it. `hasys status`
 * follows the same rules, in hasys/api/schema/service_state.py.
 */
export function needsRecovery(cluster: Members & Pick<Cluster, 'groups'>, view: GroupView): boolean {
  if (!isDown(view) || NOT_RECOVERABLE.includes(view.typedReason?.kind ?? '')) return false
  const { quorum = false, rival } = cluster.view ?? {}
  if (rival) return quorum // Without a majority, this side is about to rejoin the other.
  const members = [...cluster.nodes.values()]
  // Without a leader, only a group that is held names its nodes. Any server may belong to the others.
  const own = Object.keys(view.nodes)
  const servers = members.filter(
    ({ name, role }) => role !== 'Witness' && (!own.length || own.includes(name)),
  )
  if (servers.length && !servers.some(isResponding)) return false
  if (quorum) return true
  if (getUnreadyNodes(cluster).length) return false
  if (view.phase === 'Failed') return isAutoFailoverOff(view) // Otherwise the node retries it by itself.
  const isAnyStarting = [...cluster.groups.values()].some(({ view }) => view && isStartImminent(view))
  return !members.every(isResponding) && !members.some(isExcluded) && !isAnyStarting
}

/** Return whether a node will start some group by itself in a few seconds. */
export function hasPendingStart({ groups }: Pick<Cluster, 'groups'>): boolean {
  return [...groups.values()].some(({ view }) => view?.startsIn)
}

/** Return whether the group has a database, whose promotion needs a quorum unless the nodes use tokens. */
export function needsQuorumToStart(cluster: Members, view: GroupView): boolean {
  const usesTokens = cluster.view?.policy || cluster.view?.absentVoter
  return !usesTokens && view.resources.some(({ kind }) => kind === 'PostgreSQL')
}

/** Return the nodes on which a quorum override can start a group. Another site needs a takeover instead. */
export function getOverrideNodes(cluster: Members, view: GroupView, stored?: Group): string[] {
  if (!cluster.view || cluster.view.quorum || view.heldBy || view.active || view.stopped) return []
  if (needsNoOperator(view) || needsQuorumToStart(cluster, view)) return []
  return getRespondingNodes(cluster, cluster.view.home).filter(
    (name) => stored?.spec?.nodes.some((node) => node.name === name) ?? true,
  )
}

/** Return what the last record of a group says about the replicas on a node. */
export function getRecordedReplicaState(
  view: GroupView,
  stored: Group | undefined,
  node: string,
): 'noReplica' | 'inSync' | 'outdated' | 'unknown' {
  if (view.resources.length && !view.resources.some(isReplicated)) return 'noReplica'
  if (!stored?.status) return 'unknown'
  const members = Object.keys(stored.status.directories?.members ?? {})
  const inSyncSets = Object.values(stored.status.copies)
    .filter((record) => record.system)
    .map((record) => [record.primary, record.partner])
    .concat(members.length ? [members] : [])
  if (!inSyncSets.length) return view.resources.length ? 'unknown' : 'noReplica'
  return inSyncSets.every((nodes) => nodes.includes(node)) ? 'inSync' : 'outdated'
}

export function isReplicated({ kind }: ResourceView): boolean {
  return kind === 'PostgreSQL' || kind === 'ReplicatedDirectory' || kind === 'ReplicatedVolume'
}

export interface Replica {
  readonly node: string
  readonly state: string
  /** The reason why the replica is not in sync. */
  readonly message: string
  /** The age of the newest data on the replica, in milliseconds, if it is known. */
  readonly lagMs?: number
}

/** Return the replicas of a database or a directory. */
export function getReplicas(resource: ResourceView): Replica[] {
  return [
    ...resource.copies.map(({ node, state, why, age }) => ({
      node,
      state,
      message: why,
      lagMs: age && durationMs(age),
    })),
    ...(resource.database?.replicas ?? []).map(({ node, state, message, lag }) => ({
      node,
      state,
      message,
      lagMs: lag && (lag.time ? durationMs(lag.time) : 0),
    })),
  ]
}

/** Return the nodes whose replica can be rebuilt. That needs a working primary on another node. */
export function getRebuildNodes(cluster: Members, view: GroupView, resource: ResourceView): string[] {
  const replicas = getReplicas(resource)
  const primary = replicas.find(({ node }) => node === view.active)
  if (!cluster.view?.quorum || !['Primary', 'Writing'].includes(primary?.state ?? '')) return []
  const responding = getRespondingNodes(cluster)
  return replicas.map(({ node }) => node).filter((node) => node !== view.active && responding.includes(node))
}

/** Return whether DRBD may have given up a connection on a node of the group. An older node reports no state. */
export function mayBeStandAlone(cluster: Members, view: GroupView): boolean {
  return Object.keys(view.nodes).some((node) => {
    const volumes = Object.values(cluster.nodes.get(node)?.figures?.volumes ?? {})
    return !volumes.length || volumes.some(({ peers }) => peers.some(({ state }) => state === 'StandAlone'))
  })
}

export type SiteAction = 'move' | 'takeover' | 'yield'

/** Return whether two servers of one site have each continued alone, so that a site does not identify either. */
export function hasCompetingSurvivor({ view, nodes }: Members): boolean {
  return !!view?.quorum && !!view.rival && nodes.get(view.rival)?.site === view.home
}

/** Return the action that fits a site now, if any. */
export function getSiteAction(cluster: Members, site: string): SiteAction | undefined {
  const view = cluster.view
  if (!view) return undefined
  const competitor = cluster.nodes.get(view.rival)
  if (hasCompetingSurvivor(cluster)) return undefined
  if (view.rival) return site === view.home || site === competitor?.site ? 'yield' : undefined
  if (!getRespondingNodes(cluster, site).length) return undefined
  const successor = cluster.nodes.get(view.heir)
  if (successor) return isResponding(successor) ? undefined : 'takeover'
  if (view.quorum) return site !== view.home || view.behind ? 'move' : undefined
  return site !== view.home && !getRespondingNodes(cluster, view.home).length ? 'takeover' : undefined
}

/** Return whether a takeover needs the statement that the other sites are powered off. */
export function needsPowerOffStatement({ view }: Members): boolean {
  return Boolean(view?.heir) || !view?.silent || durationMs(view.silent) < TAKEOVER_WAIT_MS
}

/** Return the unreachable nodes at other sites for which a blocked group may be waiting. */
export function getAwaitedRemoteNodes(cluster: Pick<Cluster, 'nodes' | 'view' | 'groups'>): string[] {
  const { quorum, home, heir } = cluster.view ?? {}
  if (!quorum || heir) return []
  const blocked = [...cluster.groups.values()].flatMap(({ view }) =>
    view?.phase === 'Blocked' && !view.stopped ? Object.keys(view.nodes) : [],
  )
  return [...cluster.nodes.values()]
    .filter((node) => node.site !== home && !isResponding(node) && blocked.includes(node.name))
    .map((node) => node.name)
}

/**
 * Return whether the user may request a recovery task. The role comes from the manager, which knows it without
 * a quorum too.
 */
export function mayRequestRecovery({ role, outdated }: Pick<Cluster, 'role' | 'outdated'>): boolean {
  return !outdated && role !== '' && role !== 'Viewer'
}
