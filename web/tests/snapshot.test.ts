import { create } from '@bufbuild/protobuf'
import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { LiveSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { applyMessage, EMPTY_SNAPSHOT, isAccessDenied, isUnreachable } from '../src/state/snapshot'

const at = (time: number) => timestampFromMs(time)
const initial = applyMessage(
  EMPTY_SNAPSHOT,
  create(LiveSchema, {
    time: at(10_000),
    clusters: [
      {
        id: 'a',
        name: 'plant',
        role: 'Viewer',
        view: { name: 'plant', quorum: true },
        nodes: [{ name: 'n1' }, { name: 'n2' }],
        groups: [{ view: { name: 'web' } }],
        events: [{ reason: 'NodeReady' }],
      },
    ],
  }),
)

test('an update changes only the parts it names, and the rest keeps its identity', () => {
  const next = applyMessage(
    initial,
    create(LiveSchema, {
      time: at(11_000),
      clusters: [{ id: 'a', name: 'plant', role: 'Viewer', nodes: [{ name: 'n1', state: 'Lost' }] }],
    }),
  )
  const [oldCluster, newCluster] = [initial.clusters.get('a'), next.clusters.get('a')]
  expect(newCluster?.nodes.get('n1')?.state).toBe('Lost')
  expect(newCluster?.nodes.get('n2')).toBe(oldCluster?.nodes.get('n2'))
  expect(newCluster?.groups).toBe(oldCluster?.groups)
  expect(newCluster?.events).toBe(oldCluster?.events)
  expect(newCluster?.view).toBe(oldCluster?.view)
})

test('removed nodes, groups and clusters are dropped', () => {
  const reduced = applyMessage(
    initial,
    create(LiveSchema, { clusters: [{ id: 'a', role: 'Viewer', goneNodes: ['n2'], goneGroups: ['web'] }] }),
  )
  expect([...(reduced.clusters.get('a')?.nodes.keys() ?? [])]).toEqual(['n1'])
  expect(reduced.clusters.get('a')?.groups.size).toBe(0)
  expect(applyMessage(reduced, create(LiveSchema, { gone: ['a'] })).clusters.size).toBe(0)
})

test('a message without updates leaves all clusters unchanged', () => {
  const next = applyMessage(initial, create(LiveSchema, { time: at(12_000) }))
  expect(next.time).toBe(12_000)
  expect(next.clusters).toBe(initial.clusters)
})

test('a cluster is unreachable as soon as the manager reports when it was last seen', () => {
  const checkUnreachable = (lastSeen?: number) => {
    const update = { id: 'a', role: 'Viewer', heard: lastSeen === undefined ? undefined : at(lastSeen) }
    const cluster = applyMessage(initial, create(LiveSchema, { clusters: [update] })).clusters.get('a')
    return cluster && isUnreachable(cluster)
  }
  expect([checkUnreachable(), checkUnreachable(7000), checkUnreachable(0)]).toEqual([false, true, true])
})

test('cached data of a cluster is discarded when the user loses access', () => {
  const cluster = applyMessage(
    initial,
    create(LiveSchema, { clusters: [{ id: 'a', name: 'plant' }] }),
  ).clusters.get('a')
  expect([cluster?.name, cluster?.nodes.size, cluster?.groups.size, cluster?.events]).toEqual([
    'plant',
    0,
    0,
    [],
  ])
})

test('a cluster that the user may not see counts as access denied, not as unreachable', () => {
  const snapshot = applyMessage(
    EMPTY_SNAPSHOT,
    create(LiveSchema, { time: at(10_000), clusters: [{ id: 'b', name: 'secret' }] }),
  )
  const cluster = snapshot.clusters.get('b')
  expect(cluster && [isAccessDenied(cluster), isUnreachable(cluster)]).toEqual([true, false])
})
