import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { durationFromMs, timestampFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { CourseResponseSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { marksOf, outagesOf, spanOf, staysOf } from '../src/state/annotations'

const MINUTE = 60_000
const BEGIN = 1_780_000_000_000
const at = (minute: number) => timestampFromMs(BEGIN + minute * MINUTE)
const course = (parts: MessageInitShape<typeof CourseResponseSchema>) =>
  create(CourseResponseSchema, {
    from: at(0),
    step: durationFromMs(MINUTE),
    nodes: [{ node: 'n1', cpu: Array(60).fill(5) }],
    ...parts,
  })
const failover = { group: 'web', epoch: 7n, begin: at(30), kind: 'failover', source: 'n1', target: 'n2' }

test('a click on a failover leads to its events, and its outage is no second mark', () => {
  const seen = course({
    moves: [failover],
    interruptions: [{ begin: at(30), lasted: durationFromMs(1800), cause: 'n1 is lost' }],
  })
  const [mark, ...others] = marksOf(seen, 'plant', 'web')
  expect(others).toEqual([])
  const link = new URL(mark?.href ?? '', 'https://manager')
  expect([link.pathname, link.searchParams.get('find'), link.searchParams.get('open')]).toEqual([
    '/events',
    'group:plant/web',
    'plant/web/7',
  ])
  const [from = 0, until = 0] = (link.searchParams.get('time') ?? '')
    .split('..')
    .map((one) => Date.parse(one))
  expect(from < (mark?.at ?? 0) && (mark?.at ?? 0) < until).toBe(true)
  expect(outagesOf(seen).map((one) => one.until - one.from)).toEqual([1800])
})

test('an outage without a move has a mark of its own', () => {
  const lost = course({ interruptions: [{ begin: at(10), lasted: durationFromMs(5000), cause: 'silent' }] })
  const [mark] = marksOf(lost, 'plant', 'n1')
  expect([mark?.kind, mark?.condition]).toEqual(['outage', 'failed'])
  expect(mark?.href).toContain('find=node%3An1')
})

test('the time of a group is told by the nodes that it ran on', () => {
  const back = { ...failover, epoch: 8n, begin: at(40), kind: 'move', source: 'n2', target: 'n1' }
  const stays = staysOf(course({ moves: [back, failover] }), 'n1')
  expect(stays.map((one) => [one.node, (one.until - one.from) / MINUTE])).toEqual([
    ['n1', 30],
    ['n2', 10],
    ['n1', 20],
  ])
  expect(staysOf(course({}), 'n2').map((one) => one.node)).toEqual(['n2'])
})

test('charts begin where something is known', () => {
  const cpu = [...Array(20).fill(Number.NaN), ...Array(40).fill(5)]
  expect((spanOf(course({ nodes: [{ node: 'n1', cpu }] })).from - BEGIN) / MINUTE).toBe(20)
  const late = [...Array(59).fill(Number.NaN), 5]
  expect((spanOf(course({ nodes: [{ node: 'n1', cpu: late }] })).from - BEGIN) / MINUTE).toBe(50)
})
