// The longest way from the start of a group to its running, and what would shorten it. Pure.
import { durationMs } from '@bufbuild/protobuf/wkt'
import type { PastEvent } from '../generated/hasys/manager/v1/manager_pb'
import type { Step } from './flow'

/** Starts that count: earlier ones were maybe on other machines. */
const LAST = 10

export interface Timed extends Step {
  /** Milliseconds that its start took; undefined: it has never started. */
  readonly took?: number
  /** It does nothing but wait. */
  readonly waits?: boolean
}

export interface Longest {
  /** Names, in the order of their start. */
  readonly path: readonly string[]
  /** Milliseconds. */
  readonly total: number
}

/** Of each step the usual time of its last starts, from events `ResourceStarted`, newest first. */
export function startTimes(events: readonly PastEvent[]): Map<string, number> {
  const all = new Map<string, number[]>()
  for (const { event } of events) {
    const name = event?.regarding?.name
    if (!name || !event.duration) continue
    const known = all.get(name) ?? []
    if (known.length < LAST) all.set(name, [...known, durationMs(event.duration)])
  }
  return new Map([...all].map(([name, times]) => [name, median(times)]))
}

function median(of: readonly number[]): number {
  const sorted = [...of].sort((a, b) => a - b)
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? 0
}

export function longest(steps: readonly Timed[]): Longest {
  const known = new Map(steps.map((step) => [step.name, step]))
  const found = new Map<string, Longest>()
  const until = (step: Timed, above: readonly string[]): Longest => {
    const before = found.get(step.name)
    if (before) return before
    let way: Longest = { path: [], total: 0 }
    for (const name of step.after) {
      const one = known.get(name)
      if (!one || above.includes(name)) continue // a circle cannot be stored
      const other = until(one, [...above, step.name])
      if (other.total > way.total || !way.path.length) way = other
    }
    const made = { path: [...way.path, step.name], total: way.total + (step.took ?? 0) }
    found.set(step.name, made)
    return made
  }
  return steps.reduce<Longest>(
    (best, step) => {
      const way = until(step, [step.name])
      return way.total > best.total || !best.path.length ? way : best
    },
    { path: [], total: 0 },
  )
}

export interface Saving {
  /** A text of `longest`: it waits for `from`, it only waits, or it takes long. */
  readonly how: 'arrow' | 'delay' | 'step'
  readonly name: string
  readonly from: string
  /** Milliseconds by which the group would run sooner, at most. */
  readonly saved: number
}

const WORTH = 100
const SHOWN = 3

/** Where time could be saved, the most first. */
export function savings(steps: readonly Timed[]): Saving[] {
  const { path, total } = longest(steps)
  const without = (name: string, change: (step: Timed) => Timed) =>
    total - longest(steps.map((step) => (step.name === name ? change(step) : step))).total
  const made = path.flatMap((name, index): Saving[] => {
    const from = path[index - 1] ?? ''
    const waits = steps.find((step) => step.name === name)?.waits
    const sooner = without(name, (step) => ({ ...step, took: 0 }))
    const alone = from
      ? without(name, (step) => ({ ...step, after: step.after.filter((one) => one !== from) }))
      : 0
    return [
      { how: waits ? 'delay' : 'step', name, from: '', saved: sooner },
      { how: 'arrow', name, from, saved: alone },
    ]
  })
  return made
    .filter((one) => one.saved >= Math.max(WORTH, total / 20))
    .sort((a, b) => b.saved - a.saved)
    .slice(0, SHOWN)
}
