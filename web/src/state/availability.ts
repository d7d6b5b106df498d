// Months and shares of the page Availability. Pure.
interface Time {
  seconds: bigint
  nanos: number
}

export const milliseconds = (time: Time | undefined): number =>
  time ? Number(time.seconds) * 1000 + time.nanos / 1e6 : 0

/** `2026-12`, where somebody is. */
export function monthOf(now: Date, timeZone: string): string {
  const parts = new Intl.DateTimeFormat('en', { year: 'numeric', month: '2-digit', timeZone }).formatToParts(
    now,
  )
  const part = (type: string) => parts.find((one) => one.type === type)?.value
  return `${part('year')}-${part('month')}`
}

/** Some months later, or earlier. */
export function moved(month: string, by: number): string {
  const [year = 0, number = 0] = month.split('-').map(Number)
  return new Date(Date.UTC(year, number - 1 + by, 1)).toISOString().slice(0, 7)
}

/** Never rounded up to 100 %: whoever was down for a second was not always there. */
export function share(known: number, down: number, language: string): string {
  if (known <= 0) return '–'
  const digits = down ? 4 : 0
  const served = Math.floor((100 - (100 * down) / known) * 10 ** digits) / 10 ** digits
  return `${new Intl.NumberFormat(language, { minimumFractionDigits: digits }).format(Math.max(0, served))} %`
}

const STEPS = [86_400_000, 3_600_000, 60_000]

/** `2 h 5 min`: two units, so that nothing that counts is rounded away. */
export function exactly(took: number, duration: (value: number) => string): string {
  const step = STEPS.find((one) => took >= 2 * one)
  if (!step) return duration(took)
  const rest = took % step
  const small = step === 60_000 ? 1000 : step === 3_600_000 ? 60_000 : 3_600_000
  const less = Math.floor(rest / small) * small
  return [duration(took - rest), less ? duration(less) : ''].filter(Boolean).join(' ')
}
