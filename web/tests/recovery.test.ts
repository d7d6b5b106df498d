import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import {
  ClusterViewSchema,
  GroupViewSchema,
  NodeViewSchema,
  ResourceViewSchema,
} from '../src/generated/hasys/v1/api_pb'
import { GroupSchema, type GroupStatusSchema } from '../src/generated/hasys/v1/objects_pb'
import { DISPLAY_NAME_LABEL, fullName } from '../src/state/displayName'
import {
  getOverrideNodes,
  getRebuildNodes,
  getRecordedReplicaState,
  getSiteAction,
  mayBeStandAlone,
  needsPowerOffStatement,
  needsRecovery,
} from '../src/state/recovery'

function makeCluster(view: MessageInitShape<typeof ClusterViewSchema>, ...lost: string[]) {
  const members = [
    { name: 'n1' },
    { name: 'n2' },
    { name: 'w', role: 'Witness' },
    { name: 'dr1', site: 'busan' },
  ]
  const nodes = members.map((node) =>
    create(NodeViewSchema, { ...node, state: lost.includes(node.name) ? 'Lost' : 'Ready' }),
  )
  return { view: create(ClusterViewSchema, view), nodes: new Map(nodes.map((node) => [node.name, node])) }
}

const web = create(GroupViewSchema, { name: 'web' })

test('an override is offered only without a quorum, on a responding node of the group at the primary site', () => {
  const cluster = makeCluster({}, 'n1', 'w')
  expect(getOverrideNodes(cluster, web)).toEqual(['n2'])
  expect(getOverrideNodes(cluster, web, create(GroupSchema, { spec: { nodes: [{ name: 'n1' }] } }))).toEqual(
    [],
  )
  expect(getOverrideNodes(cluster, { ...web, heldBy: 'n2' })).toEqual([])
  const db = create(GroupViewSchema, { resources: [{ kind: 'PostgreSQL' }] })
  expect(getOverrideNodes(cluster, db)).toEqual([])
  expect(getOverrideNodes(makeCluster({ policy: 'safe' }, 'n1'), db)).toEqual(['n2'])
  expect(getOverrideNodes(makeCluster({ quorum: true }, 'n1'), web)).toEqual([])
})

test.each([
  ['NotHeld', { phase: 'Blocked' }, true, ['n2']],
  ['', { phase: 'Blocked' }, true, ['n2']],
  ['PeerAlive', { phase: 'Blocked' }, false, []],
  ['StartPending', { phase: 'FailingOver' }, false, []],
  ['', { phase: 'Starting', active: 'n2' }, false, []],
  ['WritesPaused', { phase: 'Degraded', heldBy: 'n2' }, false, []],
  ['WritesBlocked', { phase: 'Degraded', heldBy: 'n2' }, true, []],
])('the reason "%s" of %o decides which recovery is offered', (kind, state, isNeeded, nodes) => {
  const view = create(GroupViewSchema, { ...state, typedReason: { kind } })
  expect(needsRecovery(view)).toBe(isNeeded)
  expect(getOverrideNodes(makeCluster({ policy: 'gateway' }, 'n1'), view)).toEqual(nodes)
})

test('a replica counts as in sync only if every record names its node', () => {
  const view = create(GroupViewSchema, { resources: [{ kind: 'ReplicatedDirectory' }] })
  const getState = (status: MessageInitShape<typeof GroupStatusSchema>) =>
    getRecordedReplicaState(view, create(GroupSchema, { status }), 'n2')
  const directories = { members: { n1: 'a', n2: 'b' } }
  expect(getState({ directories })).toBe('inSync')
  expect(getState({ directories: { members: { n1: 'a' } } })).toBe('outdated')
  expect(getState({ directories, copies: { db: { system: '1', primary: 'n1', standbys: ['n2'] } } })).toBe(
    'outdated',
  )
  expect(getState({})).toBe('unknown')
  expect(getRecordedReplicaState(view, undefined, 'n2')).toBe('unknown')
})

test('a replica is rebuilt only from a working primary on another node', () => {
  const getNodes = (state: string, ...lost: string[]) =>
    getRebuildNodes(
      makeCluster({ quorum: true }, ...lost),
      { ...web, active: 'n1' },
      create(ResourceViewSchema, { copies: [{ node: 'n1', state }, { node: 'n2' }] }),
    )
  expect(getNodes('Writing')).toEqual(['n2'])
  expect(getNodes('Broken')).toEqual([])
  expect(getNodes('Writing', 'n2')).toEqual([])
})

test('a site takes over only when no node of the primary site responds', () => {
  const getActions = (cluster: ReturnType<typeof makeCluster>) =>
    ['', 'busan'].map((site) => getSiteAction(cluster, site))
  expect(getActions(makeCluster({ quorum: true }))).toEqual([undefined, 'move'])
  expect(getActions(makeCluster({ quorum: true }, 'dr1'))).toEqual([undefined, undefined])
  expect(getActions(makeCluster({}, 'n1', 'w'))).toEqual([undefined, undefined])
  expect(getActions(makeCluster({}, 'n1', 'n2'))).toEqual([undefined, 'takeover'])
  expect(getActions(makeCluster({ quorum: true, rival: 'dr1' }))).toEqual(['yield', 'yield'])
  expect(getActions(makeCluster({ quorum: true, heir: 'dr1' }, 'dr1'))).toEqual(['takeover', undefined])
})

test('an early takeover needs the statement that the other site is off', () => {
  expect(needsPowerOffStatement(makeCluster({ silent: { seconds: 599n } }))).toBe(true)
  expect(needsPowerOffStatement(makeCluster({ silent: { seconds: 600n } }))).toBe(false)
})

test('a connected DRBD volume needs no reconnection', () => {
  const check = (state: string) => {
    const node = create(NodeViewSchema, { figures: { volumes: { uid: { peers: [{ state }] } } } })
    return mayBeStandAlone({ nodes: new Map([['n1', node]]) }, { ...web, nodes: { n1: 'Active' } })
  }
  expect([check('Connected'), check('StandAlone')]).toEqual([false, true])
})

test('a group is listed with the name that its confirmation asks for', () => {
  expect(fullName('crm', { [DISPLAY_NAME_LABEL]: '고객 DB' })).toBe('고객 DB (crm)')
  expect(fullName('crm')).toBe('crm')
})
