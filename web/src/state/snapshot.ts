// The page's snapshot of all clusters. The functions are pure, and unchanged parts keep their object
// identity.
import { timestampMs } from '@bufbuild/protobuf/wkt'
import type { ClusterNews, GroupNews, Live, Stage } from '../generated/hasys/manager/v1/manager_pb'
import type { ClusterView, NodeView } from '../generated/hasys/v1/api_pb'
import type { Event } from '../generated/hasys/v1/objects_pb'

export interface Cluster {
  readonly id: string
  readonly name: string
  /** Absent until a server has responded. */
  readonly view?: ClusterView
  readonly nodes: ReadonlyMap<string, NodeView>
  readonly groups: ReadonlyMap<string, GroupNews>
  /** The most recent events, oldest first. Older events are available from `Past.Events`. */
  readonly events: readonly Event[]
  /** The reason why no server responds, or empty if one does. */
  readonly error: string
  /**
   * The user's highest role in any group of the cluster. If it is empty, the user can see nothing of the
   * cluster.
   */
  readonly role: string
  /** True if a member is too old to support user identities. All users then have read-only access. */
  readonly outdated?: boolean
  /** The name under which this manager is enrolled in the cluster. */
  readonly manager?: string
  /** The highest role that any user has through this manager, or empty if it is unknown. */
  readonly ceiling?: string
  /**
   * Set while the cluster is unreachable: the time of its last response in milliseconds by the manager's
   * clock, or 0 if it has never responded.
   */
  readonly lastSeen?: number
}

export interface Snapshot {
  /** The manager's time at the last message, in milliseconds, or 0 before the first message. */
  readonly time: number
  readonly clusters: ReadonlyMap<string, Cluster>
  /** In the demo, the machines that can be powered off. */
  readonly demo?: Stage
  /** The reason why the manager currently cannot write. */
  readonly error?: string
}

export const EMPTY_SNAPSHOT: Snapshot = { time: 0, clusters: new Map() }

/** The age at which a snapshot may no longer be accurate. */
export const STALE_AFTER_MS = 3000
const MAX_EVENTS = 300

/** Return the snapshot that results from applying a message. */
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
  const previous = update.role ? existing : undefined // Discard the cached data when the user loses access.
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
    manager: update.manager,
    ceiling: update.ceiling,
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

/** Return whether the user has no permission to see the cluster. */
export function isAccessDenied(cluster: Cluster): boolean {
  return cluster.role === '' && cluster.error === ''
}

/** Return whether the current state of the cluster is unknown because it does not respond. */
export function isUnreachable(cluster: Cluster): boolean {
  return !isAccessDenied(cluster) && (cluster.error !== '' || cluster.lastSeen !== undefined)
}

/** Return how much of the snapshot is current. The manager keeps sending messages while its clusters are off. */
export function getReach(snapshot: Snapshot): 'connecting' | 'live' | 'partlyLive' | 'noResponse' {
  if (!snapshot.time) return 'connecting'
  const visible = [...snapshot.clusters.values()].filter((cluster) => !isAccessDenied(cluster))
  if (!visible.some(isUnreachable)) return 'live'
  return visible.every(isUnreachable) ? 'noResponse' : 'partlyLive'
}
