import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { describe, expect, test } from 'vitest'
import { GroupNewsSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { ClusterViewSchema, GroupViewSchema, NodeViewSchema } from '../src/generated/hasys/v1/api_pb'
import { getLostNodes } from '../src/state/alerts'
import type { Status } from '../src/state/connectivity'
import { getServerRows, matchesFilter } from '../src/state/monitoring'
import { getPicture, type Picture } from '../src/state/picture'
import type { Cluster } from '../src/state/snapshot'
import { getLinkSegments } from '../src/state/storage'
import { fitTiles } from '../src/state/wall'

type NodeInit = Omit<MessageInitShape<typeof NodeViewSchema>, '$typeName'>
type GroupInit = Omit<MessageInitShape<typeof GroupViewSchema>, '$typeName'>
const NOW = 1_000_000

function node(name: string, host: number, changes: NodeInit = {}, figures: object = {}) {
  const addresses = [`10.0.0.${host}`, `10.1.0.${host}`]
  return create(NodeViewSchema, {
    name,
    role: 'Voter',
    state: 'Ready',
    addresses,
    guard: { armed: true },
    figures: {
      addresses: Object.fromEntries(addresses.map((address, index) => [address, `eth${index}`])),
      interfaces: [{ name: 'eth0', gateways: [{ address: '10.0.0.254', responds: true }] }],
      ...figures,
    },
    ...changes,
  } as MessageInitShape<typeof NodeViewSchema>)
}

const witness = node('w', 9, { role: 'Witness', figures: undefined })
const fault = (level: string) => ({ networks: { eth0: 'fault' }, networkFaults: { eth0: level } })
const loses = (...nodes: string[]) => ({ lost: nodes.map((name) => ({ node: name, network: 1 })) })
const trio = (n1: NodeInit = {}, n2: NodeInit = {}) => [node('n1', 1, n1), node('n2', 2, n2), witness]

function build(nodes = trio(), group: GroupInit = {}, clusterView: object = {}): Cluster {
  const servers = nodes.filter(({ role }) => role !== 'Witness').map(({ name }) => name)
  const view = create(GroupViewSchema, {
    name: 'web',
    phase: 'Running',
    active: 'n1',
    addresses: ['10.0.0.100'],
    nodes: Object.fromEntries(servers.map((name) => [name, name === 'n1' ? 'Active' : 'Standby'])),
    resources: [{ kind: 'VirtualIP', name: 'ip', node: 'n1', state: 'Running' }],
    ...group,
  } as MessageInitShape<typeof GroupViewSchema>)
  return {
    id: 'a',
    name: 'a',
    error: '',
    role: 'Viewer',
    events: [],
    view: create(ClusterViewSchema, { quorum: true, ...clusterView }),
    nodes: new Map(nodes.map((member) => [member.name, member])),
    groups: new Map([['web', create(GroupNewsSchema, { view, interfaces: ['eth0'] })]]),
  }
}

function draw(cluster: Cluster): Picture {
  const group = cluster.groups.get('web')
  if (!group?.view) throw new Error('no group')
  const resources = [{ kind: 'ReplicatedVolume', name: 'data', uid: 'u', after: [] }]
  return getPicture(cluster, group, group.view, { resources, monitors: [], events: [] }, NOW)
}

/** Return the word at each place of the picture that is healthy, or at each place that is not. */
function words(cluster: Cluster, healthy = false): Record<string, string> {
  const { sites, tiebreakers, storage } = draw(cluster)
  const places: Record<string, Status | undefined> = {}
  for (const site of sites) {
    for (const gateway of site.gateways) places[gateway.address] = gateway.status
    for (const [index, status] of site.publicNetworks.entries()) places[`${site.name}public${index}`] = status
    for (const [index, status] of site.heartbeatNetworks.entries())
      places[`${site.name}heartbeat${index}`] = status
    for (const server of site.servers)
      for (const cable of server.publicCables) places[`${server.name} public`] = cable.status
  }
  for (const member of [...sites.flatMap((site) => site.servers), ...tiebreakers]) {
    places[member.name] = member.status
    for (const [index, cable] of member.heartbeatCables.entries())
      places[`${member.name} heartbeat${index}`] = cable.status
  }
  for (const { replicas, shared } of storage) {
    places.shared = shared
    for (const { node: name, disk, link } of replicas)
      Object.assign(places, { [`${name} disk`]: disk, [`${name} link`]: link })
  }
  return Object.fromEntries(
    Object.entries(places).flatMap(([name, status]) =>
      status && (status.condition === 'well') === healthy ? [[name, status.word]] : [],
    ),
  )
}

describe('networks', () => {
  test.each([
    ['nothing', trio(), {}],
    ['a public cable', trio(fault('SILENT')), { 'n1 public': 'noResponse' }],
    [
      'a link that also carries heartbeats',
      trio(fault('LINK')),
      { 'n1 public': 'noLink', 'n1 heartbeat0': 'noLink' },
    ],
    ['the gateway', trio(fault('GATEWAY'), fault('GATEWAY')), { '10.0.0.254': 'noResponse' }],
    [
      'the way to the gateway',
      trio({}, fault('GATEWAY')),
      { '10.0.0.254': 'unreachableFrom', 'n2 public': 'noGateway' },
    ],
    [
      'the public network',
      trio(fault('SILENT'), fault('SILENT')),
      {
        '10.0.0.254': 'unknown',
        public0: 'networkDown',
        'n1 public': 'noResponse',
        'n2 public': 'noResponse',
      },
    ],
    ['a heartbeat cable', trio(loses('n2'), loses('n1', 'w')), { 'n2 heartbeat1': 'noHeartbeat' }],
    ["the witness's cable", trio(loses('w'), loses('w')), { 'w heartbeat1': 'noHeartbeat' }],
    [
      'one path',
      trio(loses('n2')),
      { 'n1 heartbeat1': 'noHeartbeatWith', 'n2 heartbeat1': 'noHeartbeatWith' },
    ],
    [
      'a heartbeat network of two nodes',
      [node('n1', 1, loses('n2')), node('n2', 2, loses('n1'))],
      { heartbeat1: 'networkDown', 'n1 heartbeat1': 'noHeartbeat', 'n2 heartbeat1': 'noHeartbeat' },
    ],
    [
      'the heartbeat link of one of two nodes',
      [node('n1', 1, loses('n2')), node('n2', 2, loses('n1'), { linksDown: ['eth1'] })],
      { heartbeat1: 'noPeer', 'n2 heartbeat1': 'noLink' },
    ],
    [
      'a server',
      trio(loses('n2'), { state: 'Lost' }),
      { n2: 'noResponse', 'n2 public': 'unknown', 'n2 heartbeat0': 'unknown', 'n2 heartbeat1': 'unknown' },
    ],
    [
      'an agent',
      trio({}, { state: 'NotReady', agentDown: true }),
      { n2: 'notReady', 'n2 public': 'unknown' },
    ],
  ])('a fault of %s is shown there and nowhere else', (_, nodes, expected) => {
    expect(words(build(nodes))).toEqual(expected)
  })

  test('an interface that the agent does not report as monitored is unknown', () => {
    const older = node('n2', 2, {}, { interfaces: [] })
    expect(words(build([node('n1', 1), older, witness]))).toEqual({ 'n2 public': 'unknown' })
  })

  test('the arbiter shows the fault that a guard reports', () => {
    const guard = { armed: true, message: 'timed out' }
    const cluster = build(
      [node('n1', 1), node('n2', 2, { guard })],
      {},
      { policy: 'arbiter', arbiter: 'nfs' },
    )
    expect(words(cluster)).toEqual({ nfs: 'unusable' })
    expect(draw(cluster).tiebreakers[0]?.status.note).toBe('n2: timed out')
  })
})

const directory = (...copies: object[]) => ({
  resources: [
    { kind: 'ReplicatedDirectory', name: 'data', copies: [{ node: 'n1', state: 'Writing' }, ...copies] },
  ],
})

describe('shapes', () => {
  test('nothing is healthy without a quorum or without a response', () => {
    const group = directory({ node: 'n2', state: 'InStep' })
    const notReady = trio().map((member) => ({ ...member, state: 'NotReady' }))
    expect(words(build(notReady, { ...group, nodes: {} }, { quorum: false }), true)).toEqual({})
    expect(words({ ...build(trio(), group), error: 'timeout' }, true)).toEqual({})
  })

  test('one of two nodes shows its own figures, disk and network without a leader', () => {
    const nodes = [node('n1', 1), node('n2', 2, { state: 'Lost', figures: undefined })]
    const group = directory({ node: 'n2', state: 'InStep' })
    const view = { quorum: false, observed: true, policy: 'gateway' }
    const cluster = build(nodes, group, view)
    expect(words(cluster, true)).toEqual({
      '10.0.0.254': 'responds',
      public0: 'up',
      n1: 'online',
      'n1 public': 'connected',
      'n1 heartbeat0': 'linkUp',
      'n1 heartbeat1': 'linkUp',
      'n1 disk': 'primary',
    })
    expect(words(cluster)).toMatchObject({ heartbeat0: 'noPeer', heartbeat1: 'noPeer' })
    expect(draw(cluster).sites[0]?.servers.map(({ figures }) => !!figures)).toEqual([true, false])
    expect(words(build(nodes, { ...group, active: '' }, view))['n1 disk']).toBe('unknown')
    expect(words(build([node('n1', 1), node('n2', 2)], group, view))['n1 heartbeat0']).toBe('unknown')
  })

  test.each([
    ['', 'notNeeded'],
    ['WritesPaused', 'unknown'],
  ])('the router of a lone node with the reason "%s" is %s', (kind, word) => {
    const nodes = [node('n1', 1), node('n2', 2, { state: 'Lost', figures: undefined })]
    const group = { typedAlone: { kind: 'StandbysUnreachable' }, typedReason: { kind } }
    const cluster = build(nodes, group, { quorum: false, observed: true, policy: 'gateway' })
    expect(draw(cluster).tiebreakers[0]?.status.word).toBe(word)
  })

  test('the router is not blamed for the missing heartbeats of a node that is confirmed to be off', () => {
    const guard = { armed: true, message: 'no heartbeats are exchanged with n2' }
    const nodes = [node('n1', 1, { guard }), node('n2', 2, { state: 'Lost' })]
    const getWord = (voters: number) =>
      draw(build(nodes, {}, { policy: 'gateway', voters })).tiebreakers[0]?.status.word
    expect([1, 2].map(getWord)).toEqual(['notNeeded', 'unusable'])
  })

  test('a competing node is not called down', () => {
    const cluster = build(trio({}, { state: 'Lost' }), {}, { rival: 'n2' })
    expect(words(cluster).n2).toBe('competing')
    expect(getLostNodes(cluster)).toEqual([])
  })

  test('a single node has no heartbeat network and no tiebreaker', () => {
    expect(Object.keys(words(build([node('n1', 1)]), true))).toEqual([
      '10.0.0.254',
      'public0',
      'n1 public',
      'n1',
    ])
  })

  test('a voter outside the group is a tiebreaker', () => {
    const cluster = build([node('n1', 1), node('n2', 2), node('n3', 3)], {
      nodes: { n1: 'Active', n2: 'Standby' },
    })
    expect(draw(cluster).tiebreakers).toMatchObject([{ kind: 'voter', name: 'n3' }])
  })

  test('the primary site comes first', () => {
    const nodes = [...trio(), node('dr1', 4, { site: 'busan', role: 'Observer' })]
    expect(draw(build(nodes)).sites.map((site) => site.name)).toEqual(['', 'busan'])
    expect(draw(build(nodes, {}, { home: 'busan' })).sites.map((site) => site.name)).toEqual(['busan', ''])
  })

  test('each serving node of a farm has the virtual IP and a share', () => {
    const seats = [{ node: 'n1', percent: 100 }, { node: 'n2' }]
    expect(
      draw(build(trio(), { seats, nodes: { n1: 'Active', n2: 'Starting' } })).sites[0]?.servers,
    ).toMatchObject([
      { virtualIps: ['10.0.0.100'], share: 100 },
      { virtualIps: [], share: 0 },
    ])
  })
})

describe('replication', () => {
  const getReplica = (cluster: Cluster) => draw(cluster).storage[0]?.replicas[1]

  test('a resync without progress says for how long, and promises no end', () => {
    const copy = { node: 'n2', state: 'Joining', bytesLeft: 5n, rate: 9, timeLeft: { seconds: 4n } }
    expect(getReplica(build(trio(), directory(copy)))).toMatchObject({
      link: { word: 'resyncing' },
      progress: { bytesLeft: 5, rate: 9, timeLeft: 4000 },
    })
    expect(getReplica(build(trio(), directory({ ...copy, stillSince: { seconds: 700n } })))).toMatchObject({
      link: { word: 'stalled' },
      progress: { stalledFor: 300_000, rate: undefined, timeLeft: undefined },
    })
  })

  test('a replica stays in sync while it shows the progress of its verification', () => {
    const verification = { bytesDone: 25n, bytesTotal: 100n, rate: 5, secondsLeft: 15 }
    const copy = { node: 'n2', state: 'InStep', verification }
    expect(getReplica(build(trio(), directory(copy)))).toMatchObject({
      disk: { word: 'inSync' },
      progress: { verification: 'verifying', percent: 25, rate: 5, timeLeft: 15_000 },
    })
  })

  test('the replica of a lost node is not in sync, whatever the record says', () => {
    const cluster = build(trio({}, { state: 'Lost' }), directory({ node: 'n2', state: 'InStep' }))
    expect(getReplica(cluster)).toMatchObject({ disk: { word: 'unknown' }, link: { word: 'interrupted' } })
  })

  test('only the line to the faulty replica shows the fault', () => {
    const nodes = [node('n1', 1), node('n2', 2), node('n3', 3)]
    const [storage] = draw(
      build(nodes, directory({ node: 'n2', state: 'InStep' }, { node: 'n3', state: 'Behind' })),
    ).storage
    expect(nodes.map(({ name }) => storage && getLinkSegments(storage, name))).toEqual([
      { own: 'well', after: 'well' },
      { before: 'well', own: 'well', after: 'failed' },
      { before: 'failed', own: 'failed' },
    ])
  })

  test.each([
    [{ state: 'InStep' }, ['n2'], {}],
    [{ state: 'InStep', message: 'no connection' }, ['n2'], { 'n2 link': 'impaired' }],
    [{ state: 'InStep', lag: {} }, [], { 'n2 disk': 'outOfSync' }],
    [{ state: 'Primary' }, [], { 'n2 disk': 'unknown', 'n2 link': 'unknown' }],
    [{ state: 'Broken' }, [], { 'n2 disk': 'unusable', 'n2 link': 'notReplicating' }],
  ])('a PostgreSQL standby %j with the synchronous standbys %j', (standby, synchronousStandbys, expected) => {
    const replicas = [
      { node: 'n1', state: 'Primary' },
      { node: 'n2', ...standby },
    ]
    const database = { primary: 'n1', replication: 'Synchronous', synchronousStandbys, replicas }
    expect(words(build(trio(), { resources: [{ kind: 'PostgreSQL', name: 'db', database }] }))).toEqual(
      expected,
    )
  })

  test('a PostgreSQL standby that cannot reconnect is a fault of the link', () => {
    const replicas = [
      { node: 'n1', state: 'Primary' },
      { node: 'n2', state: 'Starting', message: 'timed out', lag: {} },
    ]
    const resources = [{ kind: 'PostgreSQL', name: 'db', database: { primary: 'n1', replicas } }]
    const replica = getReplica(build(trio(), { resources }))
    expect(replica?.link).toMatchObject({ condition: 'degraded', note: 'timed out' })
    expect(replica?.progress).toBeUndefined()
  })

  function drbd(primaryPeer: object, secondary?: object) {
    const figures = (volume?: object) => ({
      volumes: volume ? { u: { disk: 'UpToDate', size: 100n, ...volume } } : {},
    })
    const nodes = [
      node('n1', 1, {}, figures({ role: 'Primary', peers: [primaryPeer] })),
      node('n2', 2, {}, figures(secondary)),
      witness,
    ]
    return build(nodes, { resources: [{ kind: 'ReplicatedVolume', name: 'data', node: 'n1' }] })
  }

  test('a DRBD replica that calls itself UpToDate after a split brain is out of sync', () => {
    const cluster = drbd({ state: 'WFConnection' }, { role: 'Secondary', peers: [{ state: 'StandAlone' }] })
    expect(words(cluster)).toEqual({ 'n2 disk': 'outOfSync', 'n2 link': 'standAlone' })
  })

  test('a DRBD resync that is stuck at 97 % does not look busy', () => {
    const peer = { state: 'SyncSource', connected: true, outOfSync: 3n, stalledSeconds: 300 }
    expect(getReplica(drbd(peer, { role: 'Secondary', disk: 'Inconsistent' }))).toMatchObject({
      link: { word: 'stalled' },
      progress: { percent: 97, stalledFor: 300_000 },
    })
  })

  test('a DRBD disk is failed, down or unknown as its node reports', () => {
    const peer = { state: 'Connected', connected: true }
    const reports = [{ role: 'Secondary', disk: 'Diskless' }, { role: '' }, undefined]
    expect(reports.map((report) => getReplica(drbd(peer, report))?.disk.word)).toEqual([
      'diskFailed',
      'volumeDown',
      'unknown',
    ])
  })

  test('a shared disk shows its fault and the node that has it', () => {
    const resources = [{ kind: 'SharedDisk', name: 'data', node: 'n1', state: 'Failed' }]
    expect(words(build(trio(), { resources }))).toEqual({
      shared: 'failed',
      'n1 disk': 'failed',
      'n2 disk': 'notMounted',
    })
  })
})

test('the monitoring table has a row for each server, and nothing is healthy in stale data', () => {
  const snapshot = { time: NOW, clusters: new Map([['a', build(trio({}, fault('SILENT')))]]) }
  const summarize = (stale: boolean) =>
    getServerRows(snapshot, stale).map(
      (row) => `${row.key} ${row.heartbeat?.word} ${row.publicNetwork?.word}`,
    )
  expect(summarize(false)).toEqual(['a/web/n1 connected connected', 'a/web/n2 connected noResponse'])
  expect(summarize(true)).toEqual(['a/web/n1 unknown unknown', 'a/web/n2 unknown unknown'])
  expect(getServerRows(snapshot, false).filter((row) => matchesFilter(row, 'WEB 10.0.0.2'))).toHaveLength(1)
})

test('tiles grow to fill a wall display', () => {
  expect(fitTiles(6, 1920, 1050)).toMatchObject({ columns: 3, rows: 2, zoom: 1920 / 3 / 330 })
})
