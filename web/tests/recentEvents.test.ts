import { create } from '@bufbuild/protobuf'
import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { type Event, EventSchema } from '../src/generated/hasys/v1/objects_pb'
import { getEventId, getLatestEvents, mergeEvents, wasAdopted } from '../src/state/recentEvents'

const event = (message: string, time: number, name = '', id = '') =>
  create(EventSchema, { message, id, time: timestampFromMs(time), metadata: name ? { name } : undefined })
const getMessages = (events: Event[]) => events.map(({ message }) => message)

test('uncommitted events are listed by their time, and once after their commit', () => {
  const live = [event('applied', 1, 'e-1'), event('lost', 2, '', 'a'), event('running', 3, '', 'b')]
  expect(getMessages(mergeEvents(live))).toEqual(['running', 'lost', 'applied'])
  const stored = [event('lost', 2, 'e-2', 'a'), event('ready', 9, 'e-4')]
  expect(getMessages(mergeEvents(live, stored))).toEqual(['ready', 'running', 'lost', 'applied'])
})

test('the event window has the newest events of all clusters, and no internal or routine ones', () => {
  const cluster = (id: string, ...events: Event[]) => {
    return { id, name: id, role: 'Viewer', error: '', nodes: new Map(), groups: new Map(), events }
  }
  const internal = { ...event('run', 9, 'e-3'), internal: true }
  const routine = { ...event('started', 9, 'e-4'), reason: 'ResourceStarted' }
  const shop = cluster('shop', event('a', 1, 'e-1'), event('c', 3, 'e-2'), internal, routine)
  expect(getMessages(getLatestEvents([shop], 3))).toEqual(['c', 'a'])
  const latest = getLatestEvents([shop, cluster('lab', event('b', 2, 'e-1'), event('d', 4, 'e-2'))], 3)
  expect(getMessages(latest)).toEqual(['lab: d', 'shop: c', 'lab: b'])
  expect(new Set(latest.map(getEventId)).size).toBe(3)
})

test('only the epoch that confirms a takeover counts as adopted', () => {
  const events = [create(EventSchema, { reason: 'OathAdopted', epoch: 3n })]
  expect([3n, 4n].map((epoch) => wasAdopted(events, epoch))).toEqual([true, false])
})
