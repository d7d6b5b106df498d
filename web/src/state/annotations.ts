// Pure functions for chart annotations: moves, outages, and the nodes on which a group ran.
import { durationMs, timestampMs } from '@bufbuild/protobuf/wkt'
import type { CourseResponse, Interruption, Move } from '../generated/hasys/manager/v1/manager_pb'
import type { Condition } from './health'
import { eventsPath } from './url'

/** All times in this file are milliseconds since the Unix epoch. */
export interface TimeSpan {
  readonly from: number
  readonly until: number
}

export interface Outage extends TimeSpan {
  readonly condition: Condition
}

/** A clickable marker on a chart. */
export interface ChartMarker {
  readonly at: number
  readonly condition: Condition
  /** A text key in `moves`, or `outage`. */
  readonly kind: string
  /** The name of the affected group or node. */
  readonly subject: string
  readonly route: string
  readonly cause: string
  readonly href: string
}

export interface Placement extends TimeSpan {
  readonly node: string
}

const MIN_SPAN_MS = 600_000
const MARGIN_BEFORE_MS = 10_000
/** The events of a move follow its start within a minute. */
const MARGIN_AFTER_MS = 90_000
const FAILURE_REASONS = ['GroupFailed', 'GroupBlocked']

const getStartTime = (entry: Move | Interruption) => (entry.begin ? timestampMs(entry.begin) : 0)

/**
 * Return the time span to chart. Leading time without data is trimmed, unless the remainder would be too
 * short.
 */
export function getChartSpan(history: CourseResponse): TimeSpan {
  const start = history.from ? timestampMs(history.from) : 0
  const step = history.step ? durationMs(history.step) : 0
  const until = start + step * (history.nodes[0]?.cpu.length ?? 0)
  const firstIndexes = history.nodes.map((node) => node.cpu.findIndex((value) => !Number.isNaN(value)))
  const first = Math.min(...firstIndexes.filter((index) => index >= 0))
  if (!Number.isFinite(first)) return { from: start, until }
  return { from: Math.max(start, Math.min(start + first * step, until - MIN_SPAN_MS)), until }
}

export function getOutages(history: CourseResponse): Outage[] {
  return history.interruptions.map((interruption) => ({
    from: getStartTime(interruption),
    until: getStartTime(interruption) + (interruption.lasted ? durationMs(interruption.lasted) : 0),
    condition: interruption.planned ? 'moving' : 'failed',
  }))
}

/**
 * Return markers for moves and for outages without a move, oldest first. `subject` is the group or node on
 * display.
 */
export function getMarkers(history: CourseResponse, cluster: string, subject: string): ChartMarker[] {
  const moves = history.moves.map((move): ChartMarker => {
    const at = getStartTime(move)
    const failed = FAILURE_REASONS.includes(move.ended)
    const key = `${cluster}/${move.group}/${move.epoch}`
    return {
      at,
      condition: failed ? 'failed' : move.kind === 'failover' || move.kind === 'restart' ? 'alone' : 'moving',
      kind: move.kind,
      subject: move.group,
      route: move.source && move.source !== move.target ? `${move.source} → ${move.target}` : move.target,
      cause: move.cause,
      href: eventsPath(`group:${cluster}/${move.group}`, at - MARGIN_BEFORE_MS, at + MARGIN_AFTER_MS, key),
    }
  })
  const isGroup =
    history.moves.some((move) => move.group === subject) ||
    !history.nodes.some((node) => node.node === subject)
  const outages = history.interruptions
    .filter(
      (interruption) =>
        !moves.some(
          (move) =>
            move.subject === subject && Math.abs(move.at - getStartTime(interruption)) < MARGIN_BEFORE_MS,
        ),
    )
    .map((interruption): ChartMarker => {
      const at = getStartTime(interruption)
      return {
        at,
        condition: interruption.planned ? 'moving' : 'failed',
        kind: 'outage',
        subject,
        route: '',
        cause: interruption.cause,
        href: eventsPath(
          isGroup ? `group:${cluster}/${subject}` : `node:${subject}`,
          at - MARGIN_BEFORE_MS,
          at + MARGIN_AFTER_MS,
        ),
      }
    })
  return [...moves, ...outages].sort((a, b) => a.at - b.at)
}

/**
 * Return the nodes on which a group ran, in chronological order. `activeNode` is empty if the group is not
 * running.
 */
export function getPlacements(history: CourseResponse, activeNode: string): Placement[] {
  const { from, until } = getChartSpan(history)
  const moves = [...history.moves].sort((a, b) => getStartTime(a) - getStartTime(b))
  const placements: Placement[] = []
  let node = moves[0] ? moves[0].source : activeNode
  let since = from
  for (const move of moves) {
    const at = getStartTime(move)
    if (node && node !== move.target) placements.push({ node, from: since, until: at })
    if (node !== move.target) since = at
    node = move.target
  }
  if (node) placements.push({ node, from: since, until })
  return placements
}
