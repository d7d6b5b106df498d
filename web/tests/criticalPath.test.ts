import { create } from '@bufbuild/protobuf'
import { durationFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { PastEventSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { longest, savings, startTimes, type Timed } from '../src/state/criticalPath'

const steps: Timed[] = [
  { name: 'ip', after: [], took: 100 },
  { name: 'disk', after: [], took: 2000 },
  { name: 'db', after: ['disk'], took: 5000 },
  { name: 'pause', after: ['ip'], took: 3000, waits: true },
  { name: 'app', after: ['db', 'pause'], took: 1000 },
]

test('the longest way to running leads over the slowest steps', () => {
  expect(longest(steps)).toEqual({ path: ['disk', 'db', 'app'], total: 8000 })
  expect(longest([])).toEqual({ path: [], total: 0 })
})

test('a step that has never started counts for nothing, and stands in its place', () => {
  expect(longest([...steps, { name: 'new', after: ['app'] }])).toEqual({
    path: ['disk', 'db', 'app'],
    total: 8000,
  })
})

test('what could be saved is told as far as no other way is longer then', () => {
  expect(savings(steps)).toEqual([
    { how: 'step', name: 'db', from: '', saved: 3900 }, // ip, pause and app take 4100
    { how: 'step', name: 'disk', from: '', saved: 2000 },
    { how: 'arrow', name: 'db', from: 'disk', saved: 2000 },
  ])
})

test('a pause on the way is called one', () => {
  const paused: Timed[] = [
    { name: 'wait', after: [], took: 3000, waits: true },
    { name: 'app', after: ['wait'], took: 500 },
  ]
  expect(savings(paused)[0]).toEqual({ how: 'delay', name: 'wait', from: '', saved: 3000 })
})

test('the usual time of the last starts counts, not one that hung', () => {
  const started = (milliseconds: number) =>
    create(PastEventSchema, {
      event: { regarding: { name: 'db' }, duration: durationFromMs(milliseconds) },
    })
  const times = startTimes([500, 600, 90_000, ...Array(9).fill(550)].map(started))
  expect(times.get('db')).toBe(550)
})
