// What the page Events does with the answers of `Past.Events`. Pure.
import type { PastEvent } from '../generated/hasys/manager/v1/manager_pb'

/** Reasons that begin a move: the cause of all that follows. */
const BEGINS = new Set(['FailoverStarted', 'MoveStarted', 'RestartOnNode', 'GroupAssigned', 'OathAdopted'])

export interface Story {
  key: string
  /** What is shown first: the beginning of a move, or the event itself. */
  head: PastEvent
  /** All events of the move, oldest first; empty: it is a single event. */
  parts: PastEvent[]
}

export function keyOf(one: PastEvent): string {
  const made = one.event?.metadata
  return `${one.cluster}/${made?.name}/${made?.resourceVersion}`
}

/** Newest first, each once: `fresh` came later than the rest. */
export function joined(fresh: readonly PastEvent[], rest: readonly PastEvent[]): PastEvent[] {
  const known = new Map(rest.map((one) => [keyOf(one), one]))
  const news = fresh.filter((one) => !known.has(keyOf(one)))
  const moves = new Map(fresh.map((one) => [keyOf(one), one.move]))
  // An event may have belonged to nothing yet when it was told first.
  return [...news, ...rest.map((one) => (one.move ? one : { ...one, move: moves.get(keyOf(one)) ?? '' }))]
}

/** Events of one move become one story, where its newest event stands. */
export function stories(events: readonly PastEvent[]): Story[] {
  const made: Story[] = []
  const moves = new Map<string, Story>()
  for (const one of events) {
    const known = one.move ? moves.get(one.move) : undefined
    if (known) {
      known.parts.unshift(one)
      if (BEGINS.has(one.event?.reason ?? '')) known.head = one
      continue
    }
    const story = { key: one.move || keyOf(one), head: one, parts: one.move ? [one] : [] }
    if (one.move) moves.set(one.move, story)
    made.push(story)
  }
  return made
}

/** The commands in an advice as they are typed for this event. */
export function named(advice: string, { event }: PastEvent): string {
  const about = event?.regarding
  const group = about?.kind === 'Group' ? about.name : about?.group
  return advice.replace(/ GROUP\b/g, ` ${group || 'GROUP'}`).replace(/ NODE\b/g, ` ${event?.node || 'NODE'}`)
}

const QUICK: Record<string, number> = { '1h': 3600, '24h': 86_400, '7d': 7 * 86_400, '30d': 30 * 86_400 }
export const RANGES = Object.keys(QUICK)

export interface Range {
  from?: number
  until?: number
}

/** `24h`, or two times with two dots between them; milliseconds. Anything else is all that there is. */
export function readRange(text: string, now: number): Range {
  const quick = QUICK[text]
  if (quick) return { from: now - quick * 1000 }
  const [from, until] = text.split('..').map((one) => Date.parse(one))
  return { from: from || undefined, until: until || undefined }
}

export function showRange(from: number, until: number): string {
  return [from, until].map((one) => new Date(one).toISOString()).join('..')
}

const PIECES = /-?(?:\w+:)?(?:"[^"]*"?|\S+)/g

/** The search line with `field:value`, or without it when it has that already. */
export function toggled(line: string, field: string, value: string): string {
  const wanted = `${field}:${/\s/.test(value) ? `"${value}"` : value}`
  const pieces: string[] = line.match(PIECES) ?? []
  return (pieces.includes(wanted) ? pieces.filter((one) => one !== wanted) : [...pieces, wanted]).join(' ')
}

/** The word that is being typed at the end of the line, and what stands before it. */
export function lastWord(line: string): [before: string, word: string] {
  const at = line.search(/(?:\w+:)?(?:"[^"]*|\S*)$/)
  return [line.slice(0, at), line.slice(at)]
}
