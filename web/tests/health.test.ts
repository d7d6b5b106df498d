import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { GroupNewsSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { GroupViewSchema } from '../src/generated/hasys/v1/api_pb'
import { groupCondition, groupRows, survives, worst } from '../src/state/health'

const usual = { phase: 'Running', active: 'n1', redundant: true, failoverMode: 'Auto' }
const group = (parts: MessageInitShape<typeof GroupViewSchema>) =>
  create(GroupViewSchema, { ...usual, ...parts })

test('a group is as its worst fact says', () => {
  expect(groupCondition(group({}))).toBe('well')
  expect(groupCondition(group({ redundant: false }))).toBe('alone')
  expect(groupCondition(group({ phase: 'Degraded', redundant: false }))).toBe('degraded')
  expect(groupCondition(group({ phase: 'FailingOver' }))).toBe('moving')
  expect(groupCondition(group({ phase: 'Blocked' }))).toBe('failed')
  expect(groupCondition(group({ phase: 'Stopped' }))).toBe('failed')
  expect(groupCondition(group({ phase: 'Stopped', stopped: true }))).toBe('stopped')
})

test('a group that serves without a majority is not shown as down', () => {
  expect(groupCondition(group({ phase: 'Degraded', redundant: false, heldBy: 'n2' }))).toBe('alone')
})

test('a group that waits for people does not survive by itself', () => {
  expect(survives(group({}))).toBe(true)
  expect(survives(group({ paused: true }))).toBe(false)
  expect(survives(group({ failoverMode: 'Manual' }))).toBe(false)
})

test('the worst of many is found', () => {
  expect(worst(['well', 'alone', 'failed', 'moving'])).toBe('failed')
  expect(worst([])).toBe('well')
})

test('what somebody takes care of stands below what calls for people, and is no trouble once it is well', () => {
  const news = (name: string, phase: string, cared: boolean) =>
    create(GroupNewsSchema, {
      view: { name, phase, redundant: phase === 'Running' },
      acknowledged: cared ? { person: 'kim' } : undefined,
    })
  const groups = [news('a', 'Failed', true), news('b', 'Degraded', false), news('c', 'Running', true)]
  const cluster = { id: 'x', name: 'x', role: 'Viewer', trouble: '', nodes: new Map(), events: [] }
  const clusters = new Map([
    ['x', { ...cluster, groups: new Map(groups.map((one) => [one.view?.name ?? '', one])) }],
  ])
  expect(groupRows({ time: 1, clusters }).map((row) => [row.name, row.cared])).toEqual([
    ['b', false],
    ['c', false],
    ['a', true],
  ])
})
