import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { GroupNewsSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { GroupViewSchema } from '../src/generated/hasys/v1/api_pb'
import { canFailOver, getGroupCondition, getGroupRows, getWorstCondition } from '../src/state/health'

const defaults = { phase: 'Running', active: 'n1', redundant: true, failoverMode: 'Auto' }
const makeGroup = (overrides: MessageInitShape<typeof GroupViewSchema>) =>
  create(GroupViewSchema, { ...defaults, ...overrides })

test('the condition of a group reflects its worst problem', () => {
  expect(getGroupCondition(makeGroup({}))).toBe('well')
  expect(getGroupCondition(makeGroup({ redundant: false }))).toBe('alone')
  expect(getGroupCondition(makeGroup({ phase: 'Degraded', redundant: false }))).toBe('degraded')
  expect(getGroupCondition(makeGroup({ phase: 'FailingOver' }))).toBe('moving')
  expect(getGroupCondition(makeGroup({ phase: 'Blocked' }))).toBe('failed')
  expect(getGroupCondition(makeGroup({ heldBy: 'n2', typedReason: { kind: 'WritesBlocked' } }))).toBe(
    'failed',
  )
  expect(getGroupCondition(makeGroup({ phase: 'Stopped' }))).toBe('failed')
  expect(getGroupCondition(makeGroup({ phase: 'Stopped', stopped: true }))).toBe('stopped')
})

test('a group whose service is with another manager is not shown as down', () => {
  const getCondition = (phase: string) =>
    getGroupCondition(makeGroup({ phase: 'Stopped', adoption: { phase } }))
  expect(['Pausing', 'Resuming', 'Reverted', 'Adopted'].map(getCondition)).toEqual([
    'moving',
    'moving',
    'stopped',
    'failed',
  ])
})

test('a group that serves without a quorum is not shown as down', () => {
  expect(getGroupCondition(makeGroup({ phase: 'Degraded', redundant: false, heldBy: 'n2' }))).toBe('alone')
})

test('a paused or manual group cannot fail over automatically', () => {
  expect(canFailOver(makeGroup({}))).toBe(true)
  expect(canFailOver(makeGroup({ paused: true }))).toBe(false)
  expect(canFailOver(makeGroup({ inMaintenance: true }))).toBe(false)
  expect(canFailOver(makeGroup({ failoverMode: 'Manual' }))).toBe(false)
})

test('getWorstCondition returns the worst of several conditions', () => {
  expect(getWorstCondition(['well', 'alone', 'failed', 'moving'])).toBe('failed')
  expect(getWorstCondition([])).toBe('well')
})

test('acknowledged problems sort last, and a healthy group does not count as acknowledged', () => {
  const makeDetails = (name: string, phase: string, acknowledged: boolean) =>
    create(GroupNewsSchema, {
      view: { name, phase, redundant: phase === 'Running' },
      acknowledged: acknowledged ? { person: 'kim' } : undefined,
    })
  const groups = [
    makeDetails('a', 'Failed', true),
    makeDetails('b', 'Degraded', false),
    makeDetails('c', 'Running', true),
  ]
  const cluster = { id: 'x', name: 'x', role: 'Viewer', error: '', nodes: new Map(), events: [] }
  const clusters = new Map([
    ['x', { ...cluster, groups: new Map(groups.map((group) => [group.view?.name ?? '', group])) }],
  ])
  expect(getGroupRows({ time: 1, clusters }).map((row) => [row.name, row.acknowledged])).toEqual([
    ['b', false],
    ['c', false],
    ['a', true],
  ])
})
