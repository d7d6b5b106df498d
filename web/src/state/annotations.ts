// What stands on the charts beside the figures: moves, outages, and where a group ran. Pure.
import { durationMs, timestampMs } from '@bufbuild/protobuf/wkt'
import type { CourseResponse, Interruption, Move } from '../generated/hasys/manager/v1/manager_pb'
import type { Condition } from './health'
import { toEvents } from './url'

/** Milliseconds since 1970, here and below. */
export interface Span {
  readonly from: number
  readonly until: number
}

export interface Outage extends Span {
  readonly condition: Condition
}

/** Something that a click leads to. */
export interface Mark {
  readonly at: number
  readonly condition: Condition
  /** A text of `moves`, or `outage`. */
  readonly kind: string
  /** Whom it concerns: a group, or a node. */
  readonly of: string
  readonly way: string
  readonly cause: string
  readonly href: string
}

export interface Stay extends Span {
  readonly node: string
}

const SHORTEST = 600_000
const BEFORE = 10_000
/** What belongs to a move follows within a minute. */
const AFTER = 90_000
const FAILED = ['GroupFailed', 'GroupBlocked']

const begin = (one: Move | Interruption) => (one.begin ? timestampMs(one.begin) : 0)

/** Without the beginning of which nothing is known, unless that would leave too little to see. */
export function spanOf(course: CourseResponse): Span {
  const begin = course.from ? timestampMs(course.from) : 0
  const step = course.step ? durationMs(course.step) : 0
  const until = begin + step * (course.nodes[0]?.cpu.length ?? 0)
  const known = course.nodes.map((one) => one.cpu.findIndex((value) => !Number.isNaN(value)))
  const first = Math.min(...known.filter((index) => index >= 0))
  if (!Number.isFinite(first)) return { from: begin, until }
  return { from: Math.max(begin, Math.min(begin + first * step, until - SHORTEST)), until }
}

export function outagesOf(course: CourseResponse): Outage[] {
  return course.interruptions.map((one) => ({
    from: begin(one),
    until: begin(one) + (one.lasted ? durationMs(one.lasted) : 0),
    condition: one.planned ? 'moving' : 'failed',
  }))
}

/** Moves, and what interrupted a service without one; oldest first. `of`: the group or node that is looked at. */
export function marksOf(course: CourseResponse, cluster: string, of: string): Mark[] {
  const moves = course.moves.map((move): Mark => {
    const at = begin(move)
    const failed = FAILED.includes(move.ended)
    const key = `${cluster}/${move.group}/${move.epoch}`
    return {
      at,
      condition: failed ? 'failed' : move.kind === 'failover' || move.kind === 'restart' ? 'alone' : 'moving',
      kind: move.kind,
      of: move.group,
      way: move.source && move.source !== move.target ? `${move.source} → ${move.target}` : move.target,
      cause: move.cause,
      href: toEvents(`group:${cluster}/${move.group}`, at - BEFORE, at + AFTER, key),
    }
  })
  const field = course.moves.some((move) => move.group === of) || !course.nodes.some((one) => one.node === of)
  const others = course.interruptions
    .filter((one) => !moves.some((move) => move.of === of && Math.abs(move.at - begin(one)) < BEFORE))
    .map((one): Mark => {
      const at = begin(one)
      return {
        at,
        condition: one.planned ? 'moving' : 'failed',
        kind: 'outage',
        of,
        way: '',
        cause: one.cause,
        href: toEvents(field ? `group:${cluster}/${of}` : `node:${of}`, at - BEFORE, at + AFTER),
      }
    })
  return [...moves, ...others].sort((a, b) => a.at - b.at)
}

/** Where a group ran, in the order of time. `now`: where it runs; empty: nowhere. */
export function staysOf(course: CourseResponse, now: string): Stay[] {
  const { from, until } = spanOf(course)
  const moves = [...course.moves].sort((a, b) => begin(a) - begin(b))
  const made: Stay[] = []
  let node = moves[0] ? moves[0].source : now
  let since = from
  for (const move of moves) {
    const at = begin(move)
    if (node && node !== move.target) made.push({ node, from: since, until: at })
    if (node !== move.target) since = at
    node = move.target
  }
  if (node) made.push({ node, from: since, until })
  return made
}
