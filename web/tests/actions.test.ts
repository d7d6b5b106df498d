import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { GroupViewSchema, NodeViewSchema, WhatIfResponseSchema } from '../src/generated/hasys/v1/api_pb'
import { OperationSpec_Type as Type } from '../src/generated/hasys/v1/objects_pb'
import {
  explainRefusal,
  getGroupActions,
  getNodeActions,
  movesScheduledJobs,
  setRiskAccepted,
  toArguments,
} from '../src/state/actions'
import { getPermissions } from '../src/state/permissions'

const defaults = { name: 'web', active: 'n1', phase: 'Running', nodes: { n1: 'Active', n2: 'Standby' } }
const getActionsForGroup = (overrides: MessageInitShape<typeof GroupViewSchema>) =>
  getGroupActions(create(GroupViewSchema, { ...defaults, ...overrides }))
const getNames = (actions: { name: string }[]) => actions.map((action) => action.name)

test('a running group offers switchover first, and a forced failover requires typing its name', () => {
  const actions = getActionsForGroup({})
  expect(getNames(actions)).toEqual(['switchover', 'drill', 'pause', 'maintenance', 'stop', 'force'])
  expect(actions[0]?.choices).toEqual(['', 'n2'])
  expect(actions.find((action) => action.name === 'force')).toMatchObject({
    confirmationText: 'web',
    adminOnly: true,
    choices: ['n2'],
  })
})

test('only the actions that apply to the current state are offered', () => {
  expect(getNames(getActionsForGroup({ stopped: true, active: '' }))).toEqual(['start'])
  expect(getNames(getActionsForGroup({ paused: true }))[0]).toBe('resume')
  expect(getNames(getActionsForGroup({ nodes: { n1: 'Active' }, hindered: { n2: 'Lost' } }))).not.toContain(
    'switchover',
  )
  const failed = getActionsForGroup({ phase: 'Failed', resources: [{ name: 'db', state: 'Failed' }] })
  expect(failed[0]).toMatchObject({ name: 'retry', choices: ['', 'db'] })
})

test('withdrawing an accepted risk also withdraws the risks accepted after it', () => {
  const both = setRiskAccepted(setRiskAccepted([], 'acceptLoss', true), 'acceptMixture', true)
  expect(both).toEqual(['acceptLoss', 'acceptMixture'])
  expect(setRiskAccepted(both, 'acceptMixture', false)).toEqual(['acceptLoss'])
  expect(setRiskAccepted(both, 'acceptLoss', false)).toEqual([])
})

test('a node can be drained, and confirmed as powered off only when it is lost', () => {
  const getActionsForNode = (overrides: MessageInitShape<typeof NodeViewSchema>) =>
    getNames(getNodeActions(create(NodeViewSchema, { name: 'n1', role: 'Voter', ...overrides })))
  expect(getActionsForNode({ state: 'Ready' })).toEqual(['drain', 'maintenance'])
  expect(getActionsForNode({ state: 'Drained' })).toEqual(['undrain', 'maintenance'])
  expect(getActionsForNode({ state: 'Ready', maintenance: 'by kim' })).toEqual(['drain', 'endMaintenance'])
  expect(getActionsForNode({ state: 'Lost' })).toEqual(['drain', 'maintenance', 'confirm'])
  expect(getActionsForNode({ state: 'Ready', role: 'Witness' })).toEqual([])
})

test('every operation type is available in the UI', () => {
  const processes = [{ role: 'store' }]
  const groupActions = [
    {},
    { stopped: true, active: '' },
    { paused: true },
    { maintenance: 'by kim' },
    { phase: 'Failed' },
    { seats: [{}] },
  ].flatMap(getActionsForGroup)
  const nodeActions = ['Ready', 'Drained', 'Lost'].flatMap((state) =>
    getNodeActions(create(NodeViewSchema, { name: 'n1', role: 'Voter', state, figures: { own: processes } })),
  )
  const offered = new Set([...groupActions, ...nodeActions].map((action) => action.spec.type))
  // Cancel is next to a scheduled operation, and Run is a command to copy.
  const elsewhere = [Type.Cancel, Type.Run]
  const allTypes = Object.values(Type).filter((type) => typeof type === 'number')
  const missing = allTypes.filter((type) => !offered.has(type) && !elsewhere.includes(type))
  expect(missing).toEqual([Type.Unspecified, Type.Fence]) // Only the leader requests Fence.
})

test('a lost node is no target, and can be confirmed as powered off only while the group is down', () => {
  const members = new Map([['n1', create(NodeViewSchema, { state: 'Lost' })]])
  const getEmergency = (overrides: MessageInitShape<typeof GroupViewSchema>) =>
    getGroupActions(create(GroupViewSchema, { ...defaults, ...overrides }), members).filter(
      (a) => a.adminOnly,
    )
  expect(getEmergency({ active: 'n2', nodes: { n1: 'Lost', n2: 'Active' } })).toEqual([])
  expect(getEmergency({ active: '', phase: 'Blocked', nodes: { n1: 'Lost', n2: 'Standby' } })).toMatchObject([
    { name: 'force', choices: ['n2'] },
    { name: 'resolve', choices: ['n2'] },
    { name: 'confirm', confirmationText: 'n1' },
  ])
})

test('a requested failover accepts only the ticked risks, and cannot become a quorum override', () => {
  const spec = { type: Type.Failover, group: 'web', node: 'n2', force: true }
  expect(toArguments(spec).join(' ')).toBe('failover web --force --to n2')
  expect(toArguments({ ...spec, acceptLoss: true, reason: '--yes' }).slice(5)).toEqual([
    '--accept-loss',
    '--reason=--yes',
  ])
})

test('permissions follow from the role, and an administrator certificate needs no role', () => {
  expect(getPermissions('Viewer')).toEqual({ operate: false, edit: false, administer: false })
  expect(getPermissions('Operator')).toEqual({ operate: true, edit: false, administer: false })
  expect(getPermissions('Administrator').administer).toBe(true)
  expect(getPermissions('').operate).toBe(false)
  expect(getPermissions(undefined).operate).toBe(false)
})

test.each([
  [{ type: Type.Switchover, group: 'shop' }, true],
  [{ type: Type.Switchover, group: 'mail', node: 'n1' }, false],
  [{ type: Type.Drain, node: 'n1' }, true],
  [{ type: Type.Drain, node: 'n2' }, false],
  [{ type: Type.Failover, group: 'shop' }, false],
])('%o can wait for scheduled jobs: %s', (spec, expected) => {
  const views = [
    { name: 'shop', active: 'n1', resources: [{ kind: 'ScheduledJobs' }] },
    { name: 'mail', active: 'n2', resources: [] },
  ]
  expect(movesScheduledJobs(spec, views as never)).toBe(expected)
})

test('a refusal that a checkbox can lift is explained without its flag', () => {
  const message = 'n2 cannot take web; add a flag'
  const explain = (fields: MessageInitShape<typeof WhatIfResponseSchema>) =>
    explainRefusal(create(WhatIfResponseSchema, { refused: true, message, ...fields }))
  expect(explain({ needs: 'acceptLoss', loss: 'its replica is outdated' })).toBe('its replica is outdated')
  expect(explain({ needs: 'acceptMixture' })).toBe('')
  expect([explain({}), explain({ needs: 'acceptLoss' })]).toEqual([message, message])
})
