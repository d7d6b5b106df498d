import { useVisitor } from './visitor'

/** The time zone in which this person reads times. */
export function useZone(): string {
  return useVisitor().preferences?.timeZone || Intl.DateTimeFormat().resolvedOptions().timeZone || 'UTC'
}

/** Milliseconds of a time of day as a form gives it, "2026-12-25T02:00", in a time zone. */
export function instant(local: string, zone: string): number {
  const wanted = Date.parse(`${local}Z`)
  const format = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium', timeZone: zone })
  const shown = (time: number) => Date.parse(`${format.format(time).replace(' ', 'T')}Z`)
  // Twice: the first guess may stand on the other side of a change of the clocks.
  const guess = wanted - (shown(wanted) - wanted)
  return guess - (shown(guess) - wanted)
}
