import { create } from '@bufbuild/protobuf'
import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { LiveSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { after, isClosed, isSilent, NOTHING } from '../src/state/snapshot'

const at = (time: number) => timestampFromMs(time)
const first = after(
  NOTHING,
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

test('a difference changes what it names, and the rest stays the same object', () => {
  const next = after(
    first,
    create(LiveSchema, {
      time: at(11_000),
      clusters: [{ id: 'a', name: 'plant', role: 'Viewer', nodes: [{ name: 'n1', state: 'Lost' }] }],
    }),
  )
  const [was, is] = [first.clusters.get('a'), next.clusters.get('a')]
  expect(is?.nodes.get('n1')?.state).toBe('Lost')
  expect(is?.nodes.get('n2')).toBe(was?.nodes.get('n2'))
  expect(is?.groups).toBe(was?.groups)
  expect(is?.events).toBe(was?.events)
  expect(is?.view).toBe(was?.view)
})

test('what is gone is gone', () => {
  const less = after(
    first,
    create(LiveSchema, { clusters: [{ id: 'a', role: 'Viewer', goneNodes: ['n2'], goneGroups: ['web'] }] }),
  )
  expect([...(less.clusters.get('a')?.nodes.keys() ?? [])]).toEqual(['n1'])
  expect(less.clusters.get('a')?.groups.size).toBe(0)
  expect(after(less, create(LiveSchema, { gone: ['a'] })).clusters.size).toBe(0)
})

test('a message without news leaves every cluster as it is', () => {
  const next = after(first, create(LiveSchema, { time: at(12_000) }))
  expect(next.time).toBe(12_000)
  expect(next.clusters).toBe(first.clusters)
})

test('a cluster is silent as soon as the manager says when it was heard last', () => {
  const silent = (heard?: number) => {
    const news = { id: 'a', role: 'Viewer', heard: heard === undefined ? undefined : at(heard) }
    const cluster = after(first, create(LiveSchema, { clusters: [news] })).clusters.get('a')
    return cluster && isSilent(cluster)
  }
  expect([silent(), silent(7000), silent(0)]).toEqual([false, true, true])
})

test('whoever loses his rights in a cluster keeps nothing that he saw of it', () => {
  const cluster = after(first, create(LiveSchema, { clusters: [{ id: 'a', name: 'plant' }] })).clusters.get(
    'a',
  )
  expect([cluster?.name, cluster?.nodes.size, cluster?.groups.size, cluster?.events]).toEqual([
    'plant',
    0,
    0,
    [],
  ])
})

test('a cluster of which this person may see nothing is closed, not silent', () => {
  const picture = after(
    NOTHING,
    create(LiveSchema, { time: at(10_000), clusters: [{ id: 'b', name: 'secret' }] }),
  )
  const cluster = picture.clusters.get('b')
  expect(cluster && [isClosed(cluster), isSilent(cluster)]).toEqual([true, false])
})
