import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { GroupNewsSchema } from '../src/generated/hasys/manager/v1/manager_pb'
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
  getUnreadyNodes,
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

type GroupInit = MessageInitShape<typeof GroupViewSchema>
type NodeInit = MessageInitShape<typeof NodeViewSchema>

/** Return a pair without a leader as n2 sees it. By default, n2 is ready and n1 is lost. */
function makePair(
  changes: { view?: MessageInitShape<typeof ClusterViewSchema>; n1?: NodeInit; n2?: NodeInit } = {},
  ...groups: GroupInit[]
) {
  const view = create(ClusterViewSchema, { policy: 'gateway', observed: true, member: 'n2' })
  const n1 = create(NodeViewSchema, { name: 'n1', state: 'Lost' })
  const n2 = create(NodeViewSchema, { name: 'n2', state: 'Ready' })
  return {
    view: Object.assign(view, changes.view),
    nodes: new Map([
      ['n1', Object.assign(n1, changes.n1)],
      ['n2', Object.assign(n2, changes.n2)],
    ]),
    groups: new Map(groups.map((view) => [view.name ?? '', create(GroupNewsSchema, { view })])),
  }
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
  expect(needsRecovery(makePair(), view)).toBe(isNeeded)
  expect(getOverrideNodes(makeCluster({ policy: 'gateway' }, 'n1'), view)).toEqual(nodes)
})

const notHeld = create(GroupViewSchema, { name: 'web', phase: 'Blocked', typedReason: { kind: 'NotHeld' } })

test.each([
  ['its guard does not respond yet', { view: { observed: false, member: '' } }],
  ['its agent is not running yet', { n2: { agentDown: true } }],
])('a booting server is offered no recovery while %s', (_, changes) => {
  expect(getUnreadyNodes(makePair(changes))).toEqual(['n2'])
  expect(needsRecovery(makePair(changes), notHeld)).toBe(false)
})

test.each([
  ['both servers respond', { n1: { state: 'NotReady' } }],
  ['the peer refuses the certificate', { n1: { messageCode: 'CertificateRefused' } }],
  ['the own link is down', { n2: { messageCode: 'CutOff', networkFaults: { eth0: 'LINK' } } }],
  ['this side is about to rejoin the other', { view: { rival: 'n1' } }],
  ['no server of the group responds', { n2: { role: 'Witness' } }],
])('no recovery is offered if %s', (_, changes) => {
  expect(needsRecovery(makePair(changes), notHeld)).toBe(false)
})

test.each([
  ['is ready', {}],
  ['runs 0.4.0', { view: { observed: false } }],
  ['has lost only its router', { n2: { messageCode: 'CutOff', networkFaults: { eth0: 'GATEWAY' } } }],
])('a survivor that %s is offered a recovery', (_, changes) => {
  expect(getUnreadyNodes(makePair(changes))).toEqual([])
  expect(needsRecovery(makePair(changes), notHeld)).toBe(true)
})

test('the recovery of a group waits for the start of another, unless that is far away', () => {
  const startingIn = (seconds: bigint) =>
    makePair({}, { name: 'crm', typedReason: { kind: 'StartPending' }, startsIn: { seconds } })
  expect(needsRecovery(startingIn(59n), notHeld)).toBe(false)
  expect(needsRecovery(startingIn(60n), notHeld)).toBe(true)
})

test('a failed group needs a recovery unless its node retries it', () => {
  const failed = create(GroupViewSchema, { phase: 'Failed' })
  expect(needsRecovery(makePair(), failed)).toBe(false)
  expect(needsRecovery(makePair(), { ...failed, paused: true })).toBe(true)
  expect(needsRecovery(makePair({ view: { quorum: true } }), failed)).toBe(true)
})

test.each([
  ['LostNodeUnconfirmed', true],
  ['', true],
  ['LastNodeModeEnding', false],
  ['NotReleased', false],
  ['HolderDiskFailed', false],
  ['AwaitsAgent', false],
])('with a leader, the reason "%s" decides whether a recovery is offered', (kind, isNeeded) => {
  const view = create(GroupViewSchema, { phase: 'Blocked', typedReason: { kind } })
  expect(needsRecovery(makePair({ view: { quorum: true } }), view)).toBe(isNeeded)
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
