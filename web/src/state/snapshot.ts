// What the page knows of all clusters. Pure: parts that did not change stay the same objects.
import { timestampMs } from '@bufbuild/protobuf/wkt'
import type { ClusterNews, GroupNews, Live, Stage } from '../generated/hasys/manager/v1/manager_pb'
import type { ClusterView, NodeView } from '../generated/hasys/v1/api_pb'
import type { Event } from '../generated/hasys/v1/objects_pb'

export interface Cluster {
  readonly id: string
  readonly name: string
  /** Absent until a server has answered. */
  readonly view?: ClusterView
  readonly nodes: ReadonlyMap<string, NodeView>
  readonly groups: ReadonlyMap<string, GroupNews>
  /** The latest, oldest first. The rest is in the past: the call `Past.Events`. */
  readonly events: readonly Event[]
  /** Why no server answers; empty: one does. */
  readonly trouble: string
  /** The highest role of this person in any group there; empty: none, and he sees nothing of it. */
  readonly role: string
  /** Some member does not know persons yet: everybody looks, and nobody acts. */
  readonly older?: boolean
  /** When one answered last, if they do not answer now: milliseconds, by the manager's clock; 0: never. */
  readonly heard?: number
}

export interface Picture {
  /** The manager's clock at the last message, in milliseconds; 0: there was none yet. */
  readonly time: number
  readonly clusters: ReadonlyMap<string, Cluster>
  /** Of the demo: machines whose plugs can be pulled. */
  readonly stage?: Stage
  /** Why the manager can write nothing now. */
  readonly trouble?: string
}

export const NOTHING: Picture = { time: 0, clusters: new Map() }

/** Milliseconds after which what was told last may be wrong by now. */
export const OLD = 3000
const EVENTS = 300

/** The picture after a message. */
export function after(before: Picture, live: Live): Picture {
  const time = live.time ? timestampMs(live.time) : before.time
  if (!live.clusters.length && !live.gone.length)
    return { ...before, time, stage: live.stage, trouble: live.trouble }
  const clusters = new Map(before.clusters)
  for (const news of live.clusters) clusters.set(news.id, told(clusters.get(news.id), news))
  for (const id of live.gone) clusters.delete(id)
  return { time, clusters, stage: live.stage, trouble: live.trouble }
}

function told(known: Cluster | undefined, news: ClusterNews): Cluster {
  const before = news.role ? known : undefined // what somebody saw before he lost his rights is forgotten
  return {
    id: news.id,
    name: news.name || news.id,
    view: news.view ?? before?.view,
    nodes: merged(before?.nodes, news.nodes, (node) => node.name, news.goneNodes),
    groups: merged(before?.groups, news.groups, (group) => group.view?.name ?? '', news.goneGroups),
    events: news.events.length
      ? [...(before?.events ?? []), ...news.events].slice(-EVENTS)
      : (before?.events ?? []),
    trouble: news.trouble,
    role: news.role,
    older: news.older,
    heard: news.heard && timestampMs(news.heard),
  }
}

function merged<T>(
  before: ReadonlyMap<string, T> = new Map(),
  news: readonly T[],
  name: (part: T) => string,
  gone: readonly string[],
): ReadonlyMap<string, T> {
  if (!news.length && !gone.length) return before
  const made = new Map(before)
  for (const part of news) made.set(name(part), part)
  for (const one of gone) made.delete(one)
  return made
}

/** May this person see nothing of it? */
export function isClosed(cluster: Cluster): boolean {
  return cluster.role === '' && cluster.trouble === ''
}

/** Does nobody know how this cluster is now? */
export function isSilent(cluster: Cluster): boolean {
  return !isClosed(cluster) && (cluster.trouble !== '' || cluster.heard !== undefined)
}
