// How a group, a node and a cluster are, in one word each. Pure. Colour follows from it, nowhere else.
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import type { GroupView, NodeView } from '../generated/hasys/v1/api_pb'
import { type Cluster, isAccessDenied, isUnreachable, type Snapshot } from './snapshot'

/** Worst first: the order of every list. */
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

/** Does it call for somebody? */
export const needsAttention = (condition: Condition) =>
  condition === 'failed' || condition === 'degraded' || condition === 'alone'

/** Of a group of a cluster that is heard. */
export function getGroupCondition(group: GroupView): Condition {
  if (group.heldBy) return 'alone' // it serves without a majority, so nothing would fail over
  if (group.stopped) return 'stopped'
  if (group.phase === 'FailingOver' || group.phase === 'Starting' || group.phase === 'Stopping')
    return 'moving'
  if (group.phase === 'Degraded') return 'degraded'
  if (group.phase !== 'Running') return 'failed'
  return canFailOver(group) ? 'well' : 'alone'
}

/** Would the service go on by itself if its node died now? */
export function canFailOver(group: GroupView): boolean {
  return group.redundant && !isAutoFailoverOff(group)
}

/** Automatic failover is switched off: for now, or by the settings. */
export function isAutoFailoverOff(group: GroupView): boolean {
  return group.paused || group.failoverMode === 'Manual'
}

export function getNodeCondition(node: NodeView): Condition {
  if (node.state === 'Lost') return 'failed'
  if (node.state === 'Drained') return 'stopped'
  if (node.state !== 'Ready') return 'degraded'
  const hasNetworkFault = node.cut.length > 0 || Object.keys(node.networks).length > 0
  return hasNetworkFault || (node.role !== 'Witness' && !node.guard?.armed) ? 'alone' : 'well'
}

/** Of the cluster itself, whatever its groups do. */
export function getClusterCondition(cluster: Cluster): Condition {
  if (isAccessDenied(cluster)) return 'stopped'
  if (isUnreachable(cluster) || !cluster.view) return 'silent'
  if (!cluster.view.quorum) return 'failed'
  return getWorstCondition([...cluster.nodes.values()].map(getNodeCondition)) === 'well' ? 'well' : 'alone'
}

/** The line of a group in a list. */
export interface GroupRow {
  readonly key: string
  readonly cluster: { readonly id: string; readonly name: string }
  readonly name: string
  readonly details: GroupNews
  readonly view: GroupView
  readonly condition: Condition
  /** Somebody takes care of what is wrong: it calls for nobody else. */
  readonly acknowledged: boolean
  /** The business group: a label. */
  readonly businessGroup: string
}

/** Label of the folder that a group is in, as users of HA_SYS know it. */
export const BUSINESS_GROUP_LABEL = 'hasys.business-group'

const rowCache = new WeakMap<GroupNews, GroupRow>()
const listCache = new WeakMap<Snapshot['clusters'], GroupRow[]>()

/** Every group of every cluster, worst first. Lines that did not change are the same objects. */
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

/** The same by the id of their cluster. */
export function getGroupRowsByCluster(snapshot: Snapshot): ReadonlyMap<string, GroupRow[]> {
  const rowsByCluster = new Map<string, GroupRow[]>()
  for (const row of getGroupRows(snapshot)) {
    const clusterRows = rowsByCluster.get(row.cluster.id)
    if (clusterRows) clusterRows.push(row)
    else rowsByCluster.set(row.cluster.id, [row])
  }
  return rowsByCluster
}
