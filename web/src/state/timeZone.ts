import { useVisitor } from './visitor'

/** The time zone in which this person reads times. */
export function useTimeZone(): string {
  return useVisitor().preferences?.timeZone || Intl.DateTimeFormat().resolvedOptions().timeZone || 'UTC'
}

/** Milliseconds of a time of day as a form gives it, "2026-12-25T02:00", in a time zone. */
export function parseLocalTime(local: string, zone: string): number {
  const target = Date.parse(`${local}Z`)
  const format = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium', timeZone: zone })
  const toWallClock = (time: number) => Date.parse(`${format.format(time).replace(' ', 'T')}Z`)
  // Twice: the first guess may stand on the other side of a change of the clocks.
  const guess = target - (toWallClock(target) - target)
  return guess - (toWallClock(guess) - target)
}
