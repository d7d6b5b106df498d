import { useVisitor } from './visitor'

/** Return the time zone in which times are shown to the user. */
export function useTimeZone(): string {
  return useVisitor().preferences?.timeZone || Intl.DateTimeFormat().resolvedOptions().timeZone || 'UTC'
}

/**
 * Convert a local time from a form, such as "2026-12-25T02:00", in `zone` to milliseconds since the Unix
 * epoch.
 */
export function parseLocalTime(local: string, zone: string): number {
  const target = Date.parse(`${local}Z`)
  const format = new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle: 'medium', timeZone: zone })
  const toWallClock = (time: number) => Date.parse(`${format.format(time).replace(' ', 'T')}Z`)
  // Correct twice, because the first guess may fall on the other side of a daylight saving transition.
  const guess = target - (toWallClock(target) - target)
  return guess - (toWallClock(guess) - target)
}

/** Convert milliseconds since the Unix epoch to a local time in `zone`, such as "2026-12-25T02:00". */
export function formatLocalTime(time: number, zone: string, withSeconds = false): string {
  const timeStyle = withSeconds ? 'medium' : 'short'
  return new Intl.DateTimeFormat('sv', { dateStyle: 'short', timeStyle, timeZone: zone })
    .format(time)
    .replace(' ', 'T')
}
