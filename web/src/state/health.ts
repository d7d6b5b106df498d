// How a group, a node and a cluster are, in one word each. Pure. Colour follows from it, nowhere else.
import type { GroupNews } from '../generated/hasys/manager/v1/manager_pb'
import type { GroupView, NodeView } from '../generated/hasys/v1/api_pb'
import { type Cluster, isClosed, isSilent, type Picture } from './snapshot'

/** Worst first: the order of every list. */
export const CONDITIONS = ['failed', 'degraded', 'silent', 'moving', 'alone', 'stopped', 'well'] as const
export type Condition = (typeof CONDITIONS)[number]

export function worseFirst(a: Condition, b: Condition): number {
  return CONDITIONS.indexOf(a) - CONDITIONS.indexOf(b)
}

export function worst(of: Iterable<Condition>): Condition {
  let found: Condition = 'well'
  for (const one of of) if (worseFirst(one, found) < 0) found = one
  return found
}

/** Does it call for somebody? */
export const isTrouble = (condition: Condition) =>
  condition === 'failed' || condition === 'degraded' || condition === 'alone'

/** Of a group of a cluster that is heard. */
export function groupCondition(group: GroupView): Condition {
  if (group.heldBy) return 'alone' // it serves without a majority, so nothing would fail over
  if (group.stopped) return 'stopped'
  if (group.phase === 'FailingOver' || group.phase === 'Starting' || group.phase === 'Stopping')
    return 'moving'
  if (group.phase === 'Degraded') return 'degraded'
  if (group.phase !== 'Running') return 'failed'
  return survives(group) ? 'well' : 'alone'
}

/** Would the service go on by itself if its node died now? */
export function survives(group: GroupView): boolean {
  return group.redundant && !waitsForPeople(group)
}

/** Automatic failover is switched off: for now, or by the settings. */
export function waitsForPeople(group: GroupView): boolean {
  return group.paused || group.failoverMode === 'Manual'
}

export function nodeCondition(node: NodeView): Condition {
  if (node.state === 'Lost') return 'failed'
  if (node.state === 'Drained') return 'stopped'
  if (node.state !== 'Ready') return 'degraded'
  const hindered = node.cut.length > 0 || Object.keys(node.networks).length > 0
  return hindered || (node.role !== 'Witness' && !node.guard?.armed) ? 'alone' : 'well'
}

/** Of the cluster itself, whatever its groups do. */
export function clusterCondition(cluster: Cluster): Condition {
  if (isClosed(cluster)) return 'stopped'
  if (isSilent(cluster) || !cluster.view) return 'silent'
  if (!cluster.view.quorum) return 'failed'
  return worst([...cluster.nodes.values()].map(nodeCondition)) === 'well' ? 'well' : 'alone'
}

/** The line of a group in a list. */
export interface GroupRow {
  readonly key: string
  readonly cluster: { readonly id: string; readonly name: string }
  readonly name: string
  readonly news: GroupNews
  readonly view: GroupView
  readonly condition: Condition
  /** Somebody takes care of what is wrong: it calls for nobody else. */
  readonly cared: boolean
  /** The business group: a label. */
  readonly business: string
}

/** Label of the folder that a group is in, as users of HA_SYS know it. */
export const BUSINESS = 'hasys.business-group'

const rows = new WeakMap<GroupNews, GroupRow>()
const lists = new WeakMap<Picture['clusters'], GroupRow[]>()

/** Every group of every cluster, worst first. Lines that did not change are the same objects. */
export function groupRows(picture: Picture): GroupRow[] {
  const known = lists.get(picture.clusters)
  if (known) return known
  const made: GroupRow[] = []
  for (const cluster of picture.clusters.values()) {
    const silent = isSilent(cluster)
    for (const [name, news] of cluster.groups) {
      if (!news.view) continue
      const condition = silent ? 'silent' : groupCondition(news.view)
      let row = rows.get(news)
      if (!row || row.condition !== condition || row.cluster.name !== cluster.name) {
        const business = news.labels[BUSINESS] ?? ''
        const { id } = cluster
        row = {
          key: `${id}/${name}`,
          cluster: { id, name: cluster.name },
          name,
          news,
          view: news.view,
          condition,
          cared: isTrouble(condition) && news.acknowledged !== undefined,
          business,
        }
        rows.set(news, row)
      }
      made.push(row)
    }
  }
  const last = (row: GroupRow) => Number(row.cared)
  made.sort((a, b) => last(a) - last(b) || worseFirst(a.condition, b.condition) || (a.key < b.key ? -1 : 1))
  lists.set(picture.clusters, made)
  return made
}

/** The same by the id of their cluster. */
export function groupsByCluster(picture: Picture): ReadonlyMap<string, GroupRow[]> {
  const made = new Map<string, GroupRow[]>()
  for (const row of groupRows(picture)) {
    const own = made.get(row.cluster.id)
    if (own) own.push(row)
    else made.set(row.cluster.id, [row])
  }
  return made
}
