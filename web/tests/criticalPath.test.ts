import { create } from '@bufbuild/protobuf'
import { durationFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { PastEventSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { findCriticalPath, findSavings, getStartDurations, type TimedStep } from '../src/state/criticalPath'

const steps: TimedStep[] = [
  { name: 'ip', after: [], duration: 100 },
  { name: 'disk', after: [], duration: 2000 },
  { name: 'db', after: ['disk'], duration: 5000 },
  { name: 'pause', after: ['ip'], duration: 3000, isDelay: true },
  { name: 'app', after: ['db', 'pause'], duration: 1000 },
]

test('the critical path runs through the slowest steps', () => {
  expect(findCriticalPath(steps)).toEqual({ path: ['disk', 'db', 'app'], total: 8000 })
  expect(findCriticalPath([])).toEqual({ path: [], total: 0 })
})

test('a step that has never started adds no time to the critical path', () => {
  expect(findCriticalPath([...steps, { name: 'new', after: ['app'] }])).toEqual({
    path: ['disk', 'db', 'app'],
    total: 8000,
  })
})

test('a saving is limited by the next longest path', () => {
  expect(findSavings(steps)).toEqual([
    { kind: 'step', name: 'db', from: '', saved: 3900 }, // ip, pause and app take 4100 ms.
    { kind: 'step', name: 'disk', from: '', saved: 2000 },
    { kind: 'arrow', name: 'db', from: 'disk', saved: 2000 },
  ])
})

test('a delay on the critical path is reported as a delay', () => {
  const paused: TimedStep[] = [
    { name: 'wait', after: [], duration: 3000, isDelay: true },
    { name: 'app', after: ['wait'], duration: 500 },
  ]
  expect(findSavings(paused)[0]).toEqual({ kind: 'delay', name: 'wait', from: '', saved: 3000 })
})

test('the start duration is the median of recent starts and ignores an outlier', () => {
  const makeStartEvent = (milliseconds: number) =>
    create(PastEventSchema, {
      event: { regarding: { name: 'db' }, duration: durationFromMs(milliseconds) },
    })
  const times = getStartDurations([500, 600, 90_000, ...Array(9).fill(550)].map(makeStartEvent))
  expect(times.get('db')).toBe(550)
})
