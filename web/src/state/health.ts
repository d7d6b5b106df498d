// Pure functions that reduce the health of a group, node or cluster to one condition. Colors depend only on
// the condition.

import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import type { GroupView, NodeView } from '../generated/hasys/v1/api_pb'
import { isWithOtherManager } from './adoption'
import { displayName } from './displayName'
import { type Cluster, isAccessDenied, isUnreachable, type Snapshot } from './snapshot'

/** All conditions, worst first. Every list uses this order. */
export const CONDITIONS = ['failed', 'degraded', 'silent', 'moving', 'alone', 'stopped', 'well'] as const
export type Condition = (typeof CONDITIONS)[number]

export function compareConditions(a: Condition, b: Condition): number {
  return CONDITIONS.indexOf(a) - CONDITIONS.indexOf(b)
}

export function getWorstCondition(conditions: Iterable<Condition>): Condition {
  let worst: Condition = 'well'
  for (const condition of conditions) if (compareConditions(condition, worst) < 0) worst = condition
  return worst
}

/** Return whether the condition requires an operator's attention. */
export const needsAttention = (condition: Condition) =>
  condition === 'failed' || condition === 'degraded' || condition === 'alone'

/** Return the condition of a group in a reachable cluster. */
export function getGroupCondition(group: GroupView): Condition {
  if (group.typedReason?.kind === 'WritesBlocked') return 'failed'
  if (group.heldBy && hasNoFault(group)) return 'alone'
  if (group.stopped || group.adoption?.phase === 'Reverted') return 'stopped'
  if (group.typedReason?.kind === 'PeerAlive') return 'silent'
  if (isWithOtherManager(group)) return 'moving'
  if (group.phase === 'FailingOver' || group.phase === 'Starting' || group.phase === 'Stopping')
    return 'moving'
  if (group.phase === 'Degraded') return 'degraded'
  if (group.phase !== 'Running') return 'failed'
  return canFailOver(group) ? 'well' : 'alone'
}

/** Return whether a group that serves without a leader has no known fault, even if its phase is Degraded. */
function hasNoFault({ alone, phase, forced, typedReason }: GroupView): boolean {
  if (!alone) return true // A member of 0.4.0 reports only that the group serves.
  return phase === 'Degraded' && (forced || typedReason?.kind === 'WritesPaused')
}

/** Return whether a node is about to start the group by itself, or is starting it after the loss of a node. */
export function isTakingOver(group: GroupView): boolean {
  const { startsIn, failover } = group
  return !!startsIn || (!!failover && !failover.took && getGroupCondition(group) === 'moving')
}

/** Return whether the group is on its way from a failed node, unlike one that starts again after a reboot. */
export function isFailingOver({ phase, failover }: GroupView): boolean {
  return phase === 'FailingOver' || (!!failover && !failover.took)
}

/** Return whether a replica of the group is catching up, which needs no operator. */
export function isResyncing({ resources }: GroupView): boolean {
  return resources
    .flatMap(({ copies, database }) => [...copies, ...(database?.replicas ?? [])])
    .some(({ state }) => ['Joining', 'Copying', 'Rewinding'].includes(state))
}

/**
 * Return whether one of two nodes reports by itself what it runs. A pair has no leader after any failure of a node,
 * and needs none to serve, so this is no emergency.
 */
export function isPairWithoutLeader({ view }: Pick<Cluster, 'view'>): boolean {
  return !!view && !view.quorum && view.observed && !!(view.policy || view.absentVoter)
}

/** Return whether the service would recover automatically if its node failed now. */
export function canFailOver(group: GroupView): boolean {
  return group.redundant && !isAutoFailoverOff(group)
}

/** Return whether automatic failover is off, because of a pause, maintenance mode or the settings. */
export function isAutoFailoverOff(group: GroupView): boolean {
  return group.paused || group.inMaintenance || group.failoverMode === 'Manual'
}

export function getNodeCondition(node: NodeView): Condition {
  if (node.state === 'Lost') return 'failed'
  if (node.state === 'Drained') return 'stopped'
  if (node.state !== 'Ready') return 'degraded'
  if (node.maintenance) return 'alone'
  const hasNetworkFault = node.cut.length > 0 || Object.keys(node.networks).length > 0
  return hasNetworkFault || (node.role !== 'Witness' && !node.guard?.armed) ? 'alone' : 'well'
}

/** Return the condition of the cluster itself, regardless of its groups. */
export function getClusterCondition(cluster: Cluster): Condition {
  if (isAccessDenied(cluster)) return 'stopped'
  if (isUnreachable(cluster) || !cluster.view) return 'silent'
  if (!cluster.view.quorum) return isPairWithoutLeader(cluster) ? 'alone' : 'failed'
  return getWorstCondition([...cluster.nodes.values()].map(getNodeCondition)) === 'well' ? 'well' : 'alone'
}

/** The row of a group in a list. */
export interface GroupRow {
  readonly key: string
  readonly cluster: { readonly id: string; readonly name: string }
  readonly name: string
  /** The name that users see. `name` identifies the group in URLs and calls. */
  readonly displayName: string
  readonly details: GroupNews
  readonly view: GroupView
  readonly condition: Condition
  /** True if a user has acknowledged the problem, so that it needs no further attention. */
  readonly acknowledged: boolean
  /** The value of the business group label. */
  readonly businessGroup: string
}

/** The label that assigns a group to business groups, as users know them from HA_SYS. */
export const BUSINESS_GROUP_LABEL = 'hasys.business-group'

const rowCache = new WeakMap<GroupNews, GroupRow>()
const listCache = new WeakMap<Snapshot['clusters'], GroupRow[]>()

/** Return the groups of all clusters, worst first. Unchanged rows keep their object identity. */
export function getGroupRows(snapshot: Snapshot): GroupRow[] {
  const cached = listCache.get(snapshot.clusters)
  if (cached) return cached
  const rows: GroupRow[] = []
  for (const cluster of snapshot.clusters.values()) {
    const unreachable = isUnreachable(cluster)
    for (const [name, details] of cluster.groups) {
      if (!details.view) continue
      const condition = unreachable ? 'silent' : getGroupCondition(details.view)
      let row = rowCache.get(details)
      if (!row || row.condition !== condition || row.cluster.name !== cluster.name) {
        const businessGroup = details.labels[BUSINESS_GROUP_LABEL] ?? ''
        const { id } = cluster
        row = {
          key: `${id}/${name}`,
          cluster: { id, name: cluster.name },
          name,
          displayName: displayName(name, details.labels),
          details,
          view: details.view,
          condition,
          acknowledged: needsAttention(condition) && details.acknowledged !== undefined,
          businessGroup,
        }
        rowCache.set(details, row)
      }
      rows.push(row)
    }
  }
  const getRank = (row: GroupRow) => Number(row.acknowledged)
  rows.sort(
    (a, b) =>
      getRank(a) - getRank(b) || compareConditions(a.condition, b.condition) || (a.key < b.key ? -1 : 1),
  )
  listCache.set(snapshot.clusters, rows)
  return rows
}

/** Return the rows of `getGroupRows`, keyed by cluster ID. */
export function getGroupRowsByCluster(snapshot: Snapshot): ReadonlyMap<string, GroupRow[]> {
  const rowsByCluster = new Map<string, GroupRow[]>()
  for (const row of getGroupRows(snapshot)) {
    const clusterRows = rowsByCluster.get(row.cluster.id)
    if (clusterRows) clusterRows.push(row)
    else rowsByCluster.set(row.cluster.id, [row])
  }
  return rowsByCluster
}
