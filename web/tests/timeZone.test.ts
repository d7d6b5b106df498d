import { expect, test } from 'vitest'
import { instant } from '../src/state/timeZone'

const at = (local: string, zone: string) => new Date(instant(local, zone)).toISOString()

test('a time of day is that of the zone in which the person reads times', () => {
  expect(at('2026-12-25T02:00', 'Asia/Seoul')).toBe('2026-12-24T17:00:00.000Z')
  expect(at('2026-12-25T02:00', 'UTC')).toBe('2026-12-25T02:00:00.000Z')
})

test('a change of the clocks counts from its hour on', () => {
  expect(at('2026-03-29T01:30', 'Europe/Berlin')).toBe('2026-03-29T00:30:00.000Z')
  expect(at('2026-03-29T03:30', 'Europe/Berlin')).toBe('2026-03-29T01:30:00.000Z')
})
