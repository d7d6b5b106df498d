// Pure functions that order the recent events for display.
import { timestampMs } from '@bufbuild/protobuf/wkt'
import type { Event } from '../generated/hasys/v1/objects_pb'
import type { Cluster } from './snapshot'

/** Return what identifies an event in its cluster. A node's event has no name until a leader commits it. */
export const getEventId = (event?: Event) => event?.id || (event?.metadata?.name ?? '')

/** Merge two overlapping lists of events, newest first. Internal events are left out. */
export function mergeEvents(live: readonly Event[], stored: readonly Event[] = []): Event[] {
  const eventsById = new Map<string, Event>()
  for (const event of [...stored, ...live]) {
    if (!event.internal && !eventsById.get(getEventId(event))?.metadata?.name)
      eventsById.set(getEventId(event), event)
  }
  const events = [...eventsById.values()]
  const getSequence = (event: Event) => Number(event.metadata?.name.replace(/\D/g, '') ?? 0)
  return insertByTime(
    events.filter((event) => event.metadata?.name).sort((a, b) => getSequence(b) - getSequence(a)),
    events.filter((event) => !event.metadata?.name).reverse(),
  )
}

/** Insert events into a list by their time. Both lists are newest first, and each keeps its own order. */
export function insertByTime(events: readonly Event[], others: readonly Event[]): Event[] {
  const getTime = (event: Event) => (event.time ? timestampMs(event.time) : 0)
  const result = [...events]
  for (const other of others) {
    result.splice(result.findLastIndex((event) => getTime(event) >= getTime(other)) + 1, 0, other)
  }
  return result
}

/** Return whether a group's epoch only confirms a takeover, so that the group has been running for longer. */
export function wasAdopted(events: readonly Event[], epoch: bigint): boolean {
  return events.some((event) => event.reason === 'OathAdopted' && event.epoch === epoch)
}

/** The steps of an ordinary start or stop. Those of one failover would push its cause out of a short list. */
const ROUTINE_STEPS = [
  'GroupGranted',
  'GroupPermitted',
  'ResourceStarted',
  'ResourceStopped',
  'TickleAcksSent',
]

const mergeCache = new WeakMap<Cluster['events'], Event[]>()

/** Return the newest events of all clusters. If there are several clusters, each message names its own. */
export function getLatestEvents(clusters: readonly Cluster[], limit: number): Event[] {
  return clusters.reduce<Event[]>((latest, { id, name, events }) => {
    const merged =
      mergeCache.get(events) ?? mergeEvents(events).filter(({ reason }) => !ROUTINE_STEPS.includes(reason))
    mergeCache.set(events, merged)
    const prefix = clusters.length > 1 ? `${name}: ` : ''
    const own = merged
      .slice(0, limit)
      .map((event) => ({ ...event, id: `${id}/${getEventId(event)}`, message: prefix + event.message }))
    return latest.length ? insertByTime(latest, own).slice(0, limit) : own
  }, [])
}
