import { expect, test } from 'vitest'
import { parseLocalTime } from '../src/state/timeZone'

const toUtc = (local: string, zone: string) => new Date(parseLocalTime(local, zone)).toISOString()

test('a local time is interpreted in the time zone of the user', () => {
  expect(toUtc('2026-12-25T02:00', 'Asia/Seoul')).toBe('2026-12-24T17:00:00.000Z')
  expect(toUtc('2026-12-25T02:00', 'UTC')).toBe('2026-12-25T02:00:00.000Z')
})

test('a daylight saving transition applies from its hour onward', () => {
  expect(toUtc('2026-03-29T01:30', 'Europe/Berlin')).toBe('2026-03-29T00:30:00.000Z')
  expect(toUtc('2026-03-29T03:30', 'Europe/Berlin')).toBe('2026-03-29T01:30:00.000Z')
})
