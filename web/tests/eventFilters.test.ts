import { expect, test } from 'vitest'
import { getSeverityFilter, parseRange, setSeverityFilter } from '../src/state/eventHistory'
import { formatLocalTime, parseLocalTime } from '../src/state/timeZone'

test('the severity filter replaces only the severity terms of a search', () => {
  const query = setSeverityFilter('grade:critical "disk full" node:n1', 'problems')
  expect(query).toBe('"disk full" node:n1 -severity:Normal')
  expect([query, 'grade:critical', 'node:n1', 'grade:Normal grade:Warning'].map(getSeverityFilter)).toEqual([
    'problems',
    'Critical',
    'all',
    undefined,
  ])
})

test("a range may have one end, which is entered in the user's time zone", () => {
  const until = parseLocalTime('2026-03-01T09:00', 'Asia/Seoul')
  expect(parseRange('..2026-03-01T00:00:00.000Z', 0)).toEqual({ from: undefined, until })
  expect(formatLocalTime(until, 'Asia/Seoul')).toBe('2026-03-01T09:00')
})
