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
  readonly error: string
  /** The highest role of this person in any group there; empty: none, and he sees nothing of it. */
  readonly role: string
  /** Some member does not know persons yet: everybody looks, and nobody acts. */
  readonly outdated?: boolean
  /** When one answered last, if they do not answer now: milliseconds, by the manager's clock; 0: never. */
  readonly lastSeen?: number
}

export interface Snapshot {
  /** The manager's clock at the last message, in milliseconds; 0: there was none yet. */
  readonly time: number
  readonly clusters: ReadonlyMap<string, Cluster>
  /** Of the demo: machines whose plugs can be pulled. */
  readonly demo?: Stage
  /** Why the manager can write nothing now. */
  readonly error?: string
}

export const EMPTY_SNAPSHOT: Snapshot = { time: 0, clusters: new Map() }

/** Milliseconds after which what was told last may be wrong by now. */
export const STALE_AFTER_MS = 3000
const MAX_EVENTS = 300

/** The picture after a message. */
export function applyMessage(previous: Snapshot, message: Live): Snapshot {
  const time = message.time ? timestampMs(message.time) : previous.time
  if (!message.clusters.length && !message.gone.length)
    return { ...previous, time, demo: message.stage, error: message.trouble }
  const clusters = new Map(previous.clusters)
  for (const update of message.clusters)
    clusters.set(update.id, applyClusterUpdate(clusters.get(update.id), update))
  for (const id of message.gone) clusters.delete(id)
  return { time, clusters, demo: message.stage, error: message.trouble }
}

function applyClusterUpdate(existing: Cluster | undefined, update: ClusterNews): Cluster {
  const previous = update.role ? existing : undefined // what somebody saw before he lost his rights is forgotten
  return {
    id: update.id,
    name: update.name || update.id,
    view: update.view ?? previous?.view,
    nodes: mergeByName(previous?.nodes, update.nodes, (node) => node.name, update.goneNodes),
    groups: mergeByName(
      previous?.groups,
      update.groups,
      (group) => group.view?.name ?? '',
      update.goneGroups,
    ),
    events: update.events.length
      ? [...(previous?.events ?? []), ...update.events].slice(-MAX_EVENTS)
      : (previous?.events ?? []),
    error: update.trouble,
    role: update.role,
    outdated: update.older,
    lastSeen: update.heard && timestampMs(update.heard),
  }
}

function mergeByName<T>(
  previous: ReadonlyMap<string, T> = new Map(),
  updated: readonly T[],
  getName: (item: T) => string,
  removed: readonly string[],
): ReadonlyMap<string, T> {
  if (!updated.length && !removed.length) return previous
  const result = new Map(previous)
  for (const item of updated) result.set(getName(item), item)
  for (const name of removed) result.delete(name)
  return result
}

/** May this person see nothing of it? */
export function isAccessDenied(cluster: Cluster): boolean {
  return cluster.role === '' && cluster.error === ''
}

/** Does nobody know how this cluster is now? */
export function isUnreachable(cluster: Cluster): boolean {
  return !isAccessDenied(cluster) && (cluster.error !== '' || cluster.lastSeen !== undefined)
}
