import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { parseReasons } from '../plugins/reasons'
import { PastEventSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { addMonths, formatAvailability, formatPreciseDuration, getMonth } from '../src/state/availability'
import {
  formatRange,
  groupIntoThreads,
  mergeHistory,
  parseRange,
  splitLastTerm,
  toggleSearchTerm,
} from '../src/state/eventHistory'

const makeEvent = (number: number, reason: string, move = '') =>
  create(PastEventSchema, { cluster: 'a', move, event: { reason, metadata: { name: `e${number}` } } })

test('the events of one move form a thread that is headed by its cause', () => {
  const threads = groupIntoThreads([
    makeEvent(9, 'NodeReady'),
    makeEvent(8, 'GroupRunning', 'a/web/2'),
    makeEvent(7, 'NodeLost'),
    makeEvent(6, 'FailoverStarted', 'a/web/2'),
    makeEvent(5, 'ResourceFailed', 'a/web/2'),
  ])
  expect(threads.map(({ head, events }) => [head.event?.reason, events.length])).toEqual([
    ['NodeReady', 0],
    ['FailoverStarted', 3],
    ['NodeLost', 0],
  ])
})

test('newer events come first, appear once, and assign older events to their moves', () => {
  const before = [makeEvent(2, 'FailoverStarted'), makeEvent(1, 'NodeLost')]
  const merged = mergeHistory(
    [makeEvent(3, 'GroupRunning', 'm'), makeEvent(2, 'FailoverStarted', 'm')],
    before,
  )
  expect(merged.map((entry) => [entry.event?.metadata?.name, entry.move])).toEqual([
    ['e3', 'm'],
    ['e2', 'm'],
    ['e1', ''],
  ])
})

test('toggling a value adds it to the query, and toggling it again removes it', () => {
  const query = toggleSearchTerm('gateway', 'person', 'kim via office')
  expect(query).toBe('gateway person:"kim via office"')
  expect(toggleSearchTerm(query, 'person', 'kim via office')).toBe('gateway')
})

test('the term being typed is the last one', () => {
  expect(splitLastTerm('node:n1 rea')).toEqual(['node:n1 ', 'rea'])
  expect(splitLastTerm('person:"kim v')).toEqual(['', 'person:"kim v'])
  expect(splitLastTerm('node:n1 ')).toEqual(['node:n1 ', ''])
})

test('a time range survives a round trip through the URL', () => {
  expect(parseRange(formatRange(1000, 5000), 0)).toEqual({ from: 1000, until: 5000 })
  expect(parseRange('1h', 3_600_001)).toEqual({ from: 1 })
  expect(parseRange('nonsense', 5)).toEqual({ from: undefined, until: undefined })
})

test('event reasons are parsed from the reference page', () => {
  expect(parseReasons('| reason |\n|---|\n| NodeLost | Warning | `{node} is lost: {cause}` | x |')).toEqual([
    ['NodeLost', '{node} is lost: {cause}', 'NodeLost'],
  ])
  expect(parseReasons('| New (JSON: Old) | Normal | `text` | x |')).toEqual([['Old', 'text', 'New']])
})

test('adding months crosses year boundaries', () => {
  expect([addMonths('2026-12', 1), addMonths('2026-01', -1)]).toEqual(['2027-01', '2025-12'])
  expect(getMonth(new Date('2026-12-31T20:00:00Z'), 'Asia/Seoul')).toBe('2027-01')
})

test('brief downtime is never rounded up to 100 percent', () => {
  expect(formatAvailability(30 * 86_400_000, 1, 'en')).toBe('99.9999 %')
  expect([formatAvailability(1000, 0, 'en'), formatAvailability(0, 0, 'en')]).toEqual(['100 %', '–'])
})

test('a long duration is formatted with two units', () => {
  const duration = (value: number) => `${value / 1000}s`
  expect([1800, 320_500, 7_500_000].map((ms) => formatPreciseDuration(ms, duration))).toEqual([
    '1.8s',
    '300s 20s',
    '7200s 300s',
  ])
})
