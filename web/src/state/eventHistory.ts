// Pure functions that process the responses of `Past.Events` for the Events page.
import type { PastEvent } from '../generated/hasys/manager/v1/manager_pb'

/** The event reasons that start a move. Such an event is the cause of the move's other events. */
const MOVE_START_REASONS = new Set([
  'FailoverStarted',
  'MoveStarted',
  'RestartOnNode',
  'GroupAssigned',
  'OathAdopted',
])

export interface EventThread {
  key: string
  /** The event that is shown first: the start of a move, or the single event itself. */
  head: PastEvent
  /** All events of the move, oldest first. Empty for a single event. */
  events: PastEvent[]
}

export function getEventKey(entry: PastEvent): string {
  const metadata = entry.event?.metadata
  const id = entry.event?.id || `${metadata?.name}/${metadata?.resourceVersion}`
  return `${entry.cluster}/${id}`
}

/** Merge two lists of events, newest first and without duplicates. `newer` was fetched after `older`. */
export function mergeHistory(newer: readonly PastEvent[], older: readonly PastEvent[]): PastEvent[] {
  const olderByKey = new Map(older.map((entry) => [getEventKey(entry), entry]))
  const added = newer.filter((entry) => !olderByKey.has(getEventKey(entry)))
  const moves = new Map(newer.map((entry) => [getEventKey(entry), entry.move]))
  // An event may not have been assigned to a move yet when it was first fetched.
  return [
    ...added,
    ...older.map((entry) => (entry.move ? entry : { ...entry, move: moves.get(getEventKey(entry)) ?? '' })),
  ]
}

/** Group the events of each move into one thread, positioned at its newest event. */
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

/** Replace GROUP and NODE in the commands of `advice` with the names from the event. */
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

/**
 * Parse a preset such as `24h`, or two times separated by `..`, into milliseconds. Any other text means all
 * time.
 */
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

/** Add `field:value` to the search query, or remove it if it is already there. */
export function toggleSearchTerm(query: string, field: string, value: string): string {
  const toggled = `${field}:${/\s/.test(value) ? `"${value}"` : value}`
  const terms: string[] = query.match(SEARCH_TERM) ?? []
  return (terms.includes(toggled) ? terms.filter((term) => term !== toggled) : [...terms, toggled]).join(' ')
}

/** Split the query into the preceding text and the last term, which the user is typing. */
export function splitLastTerm(query: string): [before: string, term: string] {
  const index = query.search(/(?:\w+:)?(?:"[^"]*|\S*)$/)
  return [query.slice(0, index), query.slice(index)]
}

/** The search term for each choice of the severity filter. */
export const SEVERITY_FILTERS: Record<string, string> = {
  all: '',
  problems: '-severity:Normal',
  Critical: 'severity:Critical',
  Warning: 'severity:Warning',
  Normal: 'severity:Normal',
}

const isSeverityTerm = (term: string) => /^-?(severity|grade):/i.test(term)

/** Return the choice of the severity filter that the query expresses, if there is one. */
export function getSeverityFilter(query: string): string | undefined {
  const terms = (query.match(SEARCH_TERM) ?? []).filter(isSeverityTerm).join(' ').toLowerCase()
  const standard = terms.replaceAll('grade:', 'severity:') // Bookmarks can have the former key.
  return Object.entries(SEVERITY_FILTERS).find(([, term]) => term.toLowerCase() === standard)?.[0]
}

/** Replace the severity terms of the query with those of a choice. */
export function setSeverityFilter(query: string, choice: string): string {
  const others = (query.match(SEARCH_TERM) ?? []).filter((term) => !isSeverityTerm(term))
  return [...others, SEVERITY_FILTERS[choice]].filter(Boolean).join(' ')
}
