import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { readReasons } from '../plugins/reasons'
import { PastEventSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { exactly, monthOf, moved, share } from '../src/state/availability'
import { joined, lastWord, readRange, showRange, stories, toggled } from '../src/state/eventHistory'

const past = (number: number, reason: string, move = '') =>
  create(PastEventSchema, { cluster: 'a', move, event: { reason, metadata: { name: `e${number}` } } })

test('the events of one move are one story that begins with its cause', () => {
  const made = stories([
    past(9, 'NodeReady'),
    past(8, 'GroupRunning', 'a/web/2'),
    past(7, 'NodeLost'),
    past(6, 'FailoverStarted', 'a/web/2'),
    past(5, 'ResourceFailed', 'a/web/2'),
  ])
  expect(made.map(({ head, parts }) => [head.event?.reason, parts.length])).toEqual([
    ['NodeReady', 0],
    ['FailoverStarted', 3],
    ['NodeLost', 0],
  ])
})

test('fresh events stand on top, once, and tell older ones where they belong', () => {
  const before = [past(2, 'FailoverStarted'), past(1, 'NodeLost')]
  const made = joined([past(3, 'GroupRunning', 'm'), past(2, 'FailoverStarted', 'm')], before)
  expect(made.map((one) => [one.event?.metadata?.name, one.move])).toEqual([
    ['e3', 'm'],
    ['e2', 'm'],
    ['e1', ''],
  ])
})

test('a click on a value adds it to the line, and a second one takes it out', () => {
  const line = toggled('gateway', 'person', 'kim via office')
  expect(line).toBe('gateway person:"kim via office"')
  expect(toggled(line, 'person', 'kim via office')).toBe('gateway')
})

test('the word that is being typed is the last one', () => {
  expect(lastWord('node:n1 rea')).toEqual(['node:n1 ', 'rea'])
  expect(lastWord('person:"kim v')).toEqual(['', 'person:"kim v'])
  expect(lastWord('node:n1 ')).toEqual(['node:n1 ', ''])
})

test('a range in the address is read as it was written', () => {
  expect(readRange(showRange(1000, 5000), 0)).toEqual({ from: 1000, until: 5000 })
  expect(readRange('1h', 3_600_001)).toEqual({ from: 1 })
  expect(readRange('nonsense', 5)).toEqual({ from: undefined, until: undefined })
})

test('reasons are read from the manual', () => {
  expect(readReasons('| reason |\n|---|\n| NodeLost | Warning | `{node} is lost: {cause}` | x |')).toEqual([
    ['NodeLost', '{node} is lost: {cause}'],
  ])
})

test('a month follows another, over the end of the year too', () => {
  expect([moved('2026-12', 1), moved('2026-01', -1)]).toEqual(['2027-01', '2025-12'])
  expect(monthOf(new Date('2026-12-31T20:00:00Z'), 'Asia/Seoul')).toBe('2027-01')
})

test('a group that was down for a moment has no hundred percent', () => {
  expect(share(30 * 86_400_000, 1, 'en')).toBe('99.9999 %')
  expect([share(1000, 0, 'en'), share(0, 0, 'en')]).toEqual(['100 %', '–'])
})

test('a long time is told in two units', () => {
  const duration = (value: number) => `${value / 1000}s`
  expect([1800, 320_500, 7_500_000].map((took) => exactly(took, duration))).toEqual([
    '1.8s',
    '300s 20s',
    '7200s 300s',
  ])
})
