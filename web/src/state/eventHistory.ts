// What the page Events does with the answers of `Past.Events`. Pure.
import type { PastEvent } from '../generated/hasys/manager/v1/manager_pb'

/** Reasons that begin a move: the cause of all that follows. */
const MOVE_START_REASONS = new Set([
  'FailoverStarted',
  'MoveStarted',
  'RestartOnNode',
  'GroupAssigned',
  'OathAdopted',
])

export interface EventThread {
  key: string
  /** What is shown first: the beginning of a move, or the event itself. */
  head: PastEvent
  /** All events of the move, oldest first; empty: it is a single event. */
  events: PastEvent[]
}

export function getEventKey(entry: PastEvent): string {
  const metadata = entry.event?.metadata
  return `${entry.cluster}/${metadata?.name}/${metadata?.resourceVersion}`
}

/** Newest first, each once: `fresh` came later than the rest. */
export function mergeHistory(newer: readonly PastEvent[], older: readonly PastEvent[]): PastEvent[] {
  const olderByKey = new Map(older.map((entry) => [getEventKey(entry), entry]))
  const added = newer.filter((entry) => !olderByKey.has(getEventKey(entry)))
  const moves = new Map(newer.map((entry) => [getEventKey(entry), entry.move]))
  // An event may have belonged to nothing yet when it was told first.
  return [
    ...added,
    ...older.map((entry) => (entry.move ? entry : { ...entry, move: moves.get(getEventKey(entry)) ?? '' })),
  ]
}

/** Events of one move become one story, where its newest event stands. */
export function groupIntoThreads(events: readonly PastEvent[]): EventThread[] {
  const threads: EventThread[] = []
  const moves = new Map<string, EventThread>()
  for (const entry of events) {
    const existing = entry.move ? moves.get(entry.move) : undefined
    if (existing) {
      existing.events.unshift(entry)
      if (MOVE_START_REASONS.has(entry.event?.reason ?? '')) existing.head = entry
      continue
    }
    const thread = { key: entry.move || getEventKey(entry), head: entry, events: entry.move ? [entry] : [] }
    if (entry.move) moves.set(entry.move, thread)
    threads.push(thread)
  }
  return threads
}

/** The commands in an advice as they are typed for this event. */
export function fillAdvice(advice: string, { event }: PastEvent): string {
  const subject = event?.regarding
  const group = subject?.kind === 'Group' ? subject.name : subject?.group
  return advice.replace(/ GROUP\b/g, ` ${group || 'GROUP'}`).replace(/ NODE\b/g, ` ${event?.node || 'NODE'}`)
}

const PRESET_SECONDS: Record<string, number> = {
  '1h': 3600,
  '24h': 86_400,
  '7d': 7 * 86_400,
  '30d': 30 * 86_400,
}
export const RANGE_PRESETS = Object.keys(PRESET_SECONDS)

export interface TimeRange {
  from?: number
  until?: number
}

/** `24h`, or two times with two dots between them; milliseconds. Anything else is all that there is. */
export function parseRange(text: string, now: number): TimeRange {
  const preset = PRESET_SECONDS[text]
  if (preset) return { from: now - preset * 1000 }
  const [from, until] = text.split('..').map((part) => Date.parse(part))
  return { from: from || undefined, until: until || undefined }
}

export function formatRange(from: number, until: number): string {
  return [from, until].map((time) => new Date(time).toISOString()).join('..')
}

const SEARCH_TERM = /-?(?:\w+:)?(?:"[^"]*"?|\S+)/g

/** The search line with `field:value`, or without it when it has that already. */
export function toggleSearchTerm(query: string, field: string, value: string): string {
  const toggled = `${field}:${/\s/.test(value) ? `"${value}"` : value}`
  const terms: string[] = query.match(SEARCH_TERM) ?? []
  return (terms.includes(toggled) ? terms.filter((term) => term !== toggled) : [...terms, toggled]).join(' ')
}

/** The word that is being typed at the end of the line, and what stands before it. */
export function splitLastTerm(query: string): [before: string, term: string] {
  const index = query.search(/(?:\w+:)?(?:"[^"]*|\S*)$/)
  return [query.slice(0, index), query.slice(index)]
}
