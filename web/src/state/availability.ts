// Pure functions for the months and percentages of the Availability page.
interface Time {
  seconds: bigint
  nanos: number
}

export const toMilliseconds = (time: Time | undefined): number =>
  time ? Number(time.seconds) * 1000 + time.nanos / 1e6 : 0

/** Return the month in the given time zone, for example `2026-12`. */
export function getMonth(now: Date, timeZone: string): string {
  const parts = new Intl.DateTimeFormat('en', { year: 'numeric', month: '2-digit', timeZone }).formatToParts(
    now,
  )
  const getPart = (type: string) => parts.find((part) => part.type === type)?.value
  return `${getPart('year')}-${getPart('month')}`
}

/** Return the month `count` months later. A negative count goes back. */
export function addMonths(month: string, count: number): string {
  const [year = 0, monthNumber = 0] = month.split('-').map(Number)
  return new Date(Date.UTC(year, monthNumber - 1 + count, 1)).toISOString().slice(0, 7)
}

/**
 * Format availability as a percentage. Round down, so that even one second of downtime never shows as 100 %.
 */
export function formatAvailability(observed: number, downtime: number, language: string): string {
  if (observed <= 0) return '–'
  const digits = downtime ? 4 : 0
  const percentage = Math.floor((100 - (100 * downtime) / observed) * 10 ** digits) / 10 ** digits
  return `${new Intl.NumberFormat(language, { minimumFractionDigits: digits }).format(Math.max(0, percentage))} %`
}

const UNITS_MS = [86_400_000, 3_600_000, 60_000]

/** Format a duration with two units, for example `2 h 5 min`, so that rounding loses nothing significant. */
export function formatPreciseDuration(ms: number, formatDuration: (value: number) => string): string {
  const majorUnit = UNITS_MS.find((unit) => ms >= 2 * unit)
  if (!majorUnit) return formatDuration(ms)
  const remainder = ms % majorUnit
  const minorUnit = majorUnit === 60_000 ? 1000 : majorUnit === 3_600_000 ? 60_000 : 3_600_000
  const minorPart = Math.floor(remainder / minorUnit) * minorUnit
  return [formatDuration(ms - remainder), minorPart ? formatDuration(minorPart) : '']
    .filter(Boolean)
    .join(' ')
}
