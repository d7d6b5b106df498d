// Pure functions that find the critical path of a group's start and ways to shorten it.
import { durationMs } from '@bufbuild/protobuf/wkt'
import type { PastEvent } from '../generated/hasys/manager/v1/manager_pb'
import type { Step } from './flow'

/** The number of recent starts to consider. Older starts may have run on other machines. */
const MAX_RECENT_STARTS = 10

export interface TimedStep extends Step {
  /** The start duration in milliseconds, or undefined if the step has never started. */
  readonly duration?: number
  /** True if the step only waits. */
  readonly isDelay?: boolean
}

export interface CriticalPath {
  /** The step names, in start order. */
  readonly path: readonly string[]
  /** The total duration in milliseconds. */
  readonly total: number
}

/**
 * Return each step's median duration over its recent starts. `events` are `ResourceStarted` events, newest
 * first.
 */
export function getStartDurations(events: readonly PastEvent[]): Map<string, number> {
  const durationsByName = new Map<string, number[]>()
  for (const { event } of events) {
    const name = event?.regarding?.name
    if (!name || !event.duration) continue
    const durations = durationsByName.get(name) ?? []
    if (durations.length < MAX_RECENT_STARTS)
      durationsByName.set(name, [...durations, durationMs(event.duration)])
  }
  return new Map([...durationsByName].map(([name, times]) => [name, median(times)]))
}

function median(values: readonly number[]): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.floor((sorted.length - 1) / 2)] ?? 0
}

export function findCriticalPath(steps: readonly TimedStep[]): CriticalPath {
  const stepsByName = new Map(steps.map((step) => [step.name, step]))
  const cache = new Map<string, CriticalPath>()
  const findPathTo = (step: TimedStep, ancestors: readonly string[]): CriticalPath => {
    const cached = cache.get(step.name)
    if (cached) return cached
    let longest: CriticalPath = { path: [], total: 0 }
    for (const name of step.after) {
      const dependency = stepsByName.get(name)
      // The cluster rejects cycles, so this only guards the recursion.
      if (!dependency || ancestors.includes(name)) continue
      const candidate = findPathTo(dependency, [...ancestors, step.name])
      if (candidate.total > longest.total || !longest.path.length) longest = candidate
    }
    const result = { path: [...longest.path, step.name], total: longest.total + (step.duration ?? 0) }
    cache.set(step.name, result)
    return result
  }
  return steps.reduce<CriticalPath>(
    (best, step) => {
      const candidate = findPathTo(step, [step.name])
      return candidate.total > best.total || !best.path.length ? candidate : best
    },
    { path: [], total: 0 },
  )
}

export interface Saving {
  /**
   * A text key in `criticalPath`: the step depends on `from` (`arrow`), only waits (`delay`), or is slow
   * (`step`).
   */
  readonly kind: 'arrow' | 'delay' | 'step'
  readonly name: string
  readonly from: string
  /** The upper bound of the time saved, in milliseconds. */
  readonly saved: number
}

const MIN_SAVING_MS = 100
const MAX_SAVINGS = 3

/** Return the ways to shorten the start, largest saving first. */
export function findSavings(steps: readonly TimedStep[]): Saving[] {
  const { path, total } = findCriticalPath(steps)
  const measureSaving = (name: string, change: (step: TimedStep) => TimedStep) =>
    total - findCriticalPath(steps.map((step) => (step.name === name ? change(step) : step))).total
  const savings = path.flatMap((name, index): Saving[] => {
    const from = path[index - 1] ?? ''
    const isDelay = steps.find((step) => step.name === name)?.isDelay
    const savedByStep = measureSaving(name, (step) => ({ ...step, duration: 0 }))
    const savedByDependency = from
      ? measureSaving(name, (step) => ({
          ...step,
          after: step.after.filter((dependency) => dependency !== from),
        }))
      : 0
    return [
      { kind: isDelay ? 'delay' : 'step', name, from: '', saved: savedByStep },
      { kind: 'arrow', name, from, saved: savedByDependency },
    ]
  })
  return savings
    .filter((saving) => saving.saved >= Math.max(MIN_SAVING_MS, total / 20))
    .sort((a, b) => b.saved - a.saved)
    .slice(0, MAX_SAVINGS)
}
