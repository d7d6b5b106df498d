// Months and shares of the page Availability. Pure.
interface Time {
  seconds: bigint
  nanos: number
}

export const toMilliseconds = (time: Time | undefined): number =>
  time ? Number(time.seconds) * 1000 + time.nanos / 1e6 : 0

/** `2026-12`, where somebody is. */
export function getMonth(now: Date, timeZone: string): string {
  const parts = new Intl.DateTimeFormat('en', { year: 'numeric', month: '2-digit', timeZone }).formatToParts(
    now,
  )
  const getPart = (type: string) => parts.find((part) => part.type === type)?.value
  return `${getPart('year')}-${getPart('month')}`
}

/** Some months later, or earlier. */
export function addMonths(month: string, count: number): string {
  const [year = 0, monthNumber = 0] = month.split('-').map(Number)
  return new Date(Date.UTC(year, monthNumber - 1 + count, 1)).toISOString().slice(0, 7)
}

/** Never rounded up to 100 %: whoever was down for a second was not always there. */
export function formatAvailability(observed: number, downtime: number, language: string): string {
  if (observed <= 0) return '–'
  const digits = downtime ? 4 : 0
  const percentage = Math.floor((100 - (100 * downtime) / observed) * 10 ** digits) / 10 ** digits
  return `${new Intl.NumberFormat(language, { minimumFractionDigits: digits }).format(Math.max(0, percentage))} %`
}

const UNITS_MS = [86_400_000, 3_600_000, 60_000]

/** `2 h 5 min`: two units, so that nothing that counts is rounded away. */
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
