import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { GroupViewSchema, NodeViewSchema } from '../src/generated/hasys/v1/api_pb'
import { OperationSpec_Type as Type } from '../src/generated/hasys/v1/objects_pb'
import { accepting, commandOf, groupOffers, nodeOffers } from '../src/state/actions'
import { rightsOf } from '../src/state/permissions'

const usual = { name: 'web', active: 'n1', phase: 'Running', nodes: { n1: 'Active', n2: 'Standby' } }
const ofGroup = (parts: MessageInitShape<typeof GroupViewSchema>) =>
  groupOffers(create(GroupViewSchema, { ...usual, ...parts }))
const names = (offers: { name: string }[]) => offers.map((one) => one.name)

test('a group that runs can move first, and a forced move wants its name typed', () => {
  const offers = ofGroup({})
  expect(names(offers)).toEqual(['switchover', 'drill', 'pause', 'stop', 'force', 'resolve'])
  expect(offers[0]?.choices).toEqual(['', 'n2'])
  expect(offers.find((one) => one.name === 'force')).toMatchObject({
    typed: 'web',
    administrator: true,
    choices: ['n2'],
  })
})

test('only what makes sense now is offered', () => {
  expect(names(ofGroup({ stopped: true, active: '' }))).toEqual(['start'])
  expect(names(ofGroup({ paused: true }))[0]).toBe('resume')
  expect(names(ofGroup({ nodes: { n1: 'Active' }, hindered: { n2: 'Lost' } }))).not.toContain('switchover')
  const failed = ofGroup({ phase: 'Failed', resources: [{ name: 'db', state: 'Failed' }] })
  expect(failed[0]).toMatchObject({ name: 'retry', choices: ['', 'db'] })
})

test('what is accepted is taken back together with what was asked after it', () => {
  const both = accepting(accepting([], 'acceptLoss', true), 'acceptMixture', true)
  expect(both).toEqual(['acceptLoss', 'acceptMixture'])
  expect(accepting(both, 'acceptMixture', false)).toEqual(['acceptLoss'])
  expect(accepting(both, 'acceptLoss', false)).toEqual([])
})

test('a node can be drained, and sworn to be off only when it is lost', () => {
  const ofNode = (parts: MessageInitShape<typeof NodeViewSchema>) =>
    names(nodeOffers(create(NodeViewSchema, { name: 'n1', role: 'Voter', ...parts })))
  expect(ofNode({ state: 'Ready' })).toEqual(['drain'])
  expect(ofNode({ state: 'Drained' })).toEqual(['undrain'])
  expect(ofNode({ state: 'Lost' })).toEqual(['drain', 'confirm'])
  expect(ofNode({ state: 'Ready', role: 'Witness' })).toEqual([])
})

test('whatever can be asked of a cluster has its place on the page', () => {
  const own = [{ role: 'store' }]
  const views = [
    {},
    { stopped: true, active: '' },
    { paused: true },
    { phase: 'Failed' },
    { seats: [{}] },
  ].flatMap(ofGroup)
  const nodes = ['Ready', 'Drained', 'Lost'].flatMap((state) =>
    nodeOffers(create(NodeViewSchema, { name: 'n1', role: 'Voter', state, figures: { own } })),
  )
  const offered = new Set([...views, ...nodes].map((one) => one.spec.type))
  const elsewhere = [Type.Cancel, Type.Run] // beside what is planned; a command to copy
  const all = Object.values(Type).filter((one) => typeof one === 'number')
  const missing = all.filter((one) => !offered.has(one) && !elsewhere.includes(one))
  expect(missing).toEqual([Type.Unspecified, Type.Fence]) // the latter is asked for by the leader alone
})

test('each offer has its command', () => {
  const commands = ofGroup({}).map((one) => commandOf({ ...one.spec, node: 'n2' }))
  expect(commands).toEqual([
    'hasys switchover web --to n2',
    'hasys drill web --on n2',
    'hasys pause web',
    'hasys stop web',
    'hasys failover web --force --to n2',
    'hasys resolve web --node n2 --role active',
  ])
})

test('rights follow from the role; an administrator by certificate has none and needs none', () => {
  expect(rightsOf('Viewer')).toEqual({ operate: false, edit: false, administrate: false })
  expect(rightsOf('Operator')).toEqual({ operate: true, edit: false, administrate: false })
  expect(rightsOf('').administrate).toBe(true)
  expect(rightsOf(undefined).operate).toBe(false)
})
