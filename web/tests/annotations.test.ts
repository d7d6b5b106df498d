import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { durationFromMs, timestampFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { CourseResponseSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { getChartSpan, getMarkers, getOutages, getPlacements } from '../src/state/annotations'

const MINUTE = 60_000
const START = 1_780_000_000_000
const at = (minute: number) => timestampFromMs(START + minute * MINUTE)
const makeHistory = (overrides: MessageInitShape<typeof CourseResponseSchema>) =>
  create(CourseResponseSchema, {
    from: at(0),
    step: durationFromMs(MINUTE),
    nodes: [{ node: 'n1', cpu: Array(60).fill(5) }],
    ...overrides,
  })
const failover = { group: 'web', epoch: 7n, begin: at(30), kind: 'failover', source: 'n1', target: 'n2' }

test('a failover marker links to its events, and its outage adds no second marker', () => {
  const history = makeHistory({
    moves: [failover],
    interruptions: [{ begin: at(30), lasted: durationFromMs(1800), cause: 'n1 is lost' }],
  })
  const [marker, ...others] = getMarkers(history, 'plant', 'web')
  expect(others).toEqual([])
  const link = new URL(marker?.href ?? '', 'https://manager')
  expect([link.pathname, link.searchParams.get('find'), link.searchParams.get('open')]).toEqual([
    '/events',
    'group:plant/web',
    'plant/web/7',
  ])
  const [from = 0, until = 0] = (link.searchParams.get('time') ?? '')
    .split('..')
    .map((part) => Date.parse(part))
  expect(from < (marker?.at ?? 0) && (marker?.at ?? 0) < until).toBe(true)
  expect(getOutages(history).map((outage) => outage.until - outage.from)).toEqual([1800])
})

test('an outage without a move has its own marker', () => {
  const history = makeHistory({
    interruptions: [{ begin: at(10), lasted: durationFromMs(5000), cause: 'silent' }],
  })
  const [marker] = getMarkers(history, 'plant', 'n1')
  expect([marker?.kind, marker?.condition]).toEqual(['outage', 'failed'])
  expect(marker?.href).toContain('find=node%3An1')
})

test('placements list the nodes on which a group ran, and for how long', () => {
  const back = { ...failover, epoch: 8n, begin: at(40), kind: 'move', source: 'n2', target: 'n1' }
  const placements = getPlacements(makeHistory({ moves: [back, failover] }), 'n1')
  expect(
    placements.map((placement) => [placement.node, (placement.until - placement.from) / MINUTE]),
  ).toEqual([
    ['n1', 30],
    ['n2', 10],
    ['n1', 20],
  ])
  expect(getPlacements(makeHistory({}), 'n2').map((placement) => placement.node)).toEqual(['n2'])
})

test('charts start where the data starts', () => {
  const cpu = [...Array(20).fill(Number.NaN), ...Array(40).fill(5)]
  expect((getChartSpan(makeHistory({ nodes: [{ node: 'n1', cpu }] })).from - START) / MINUTE).toBe(20)
  const late = [...Array(59).fill(Number.NaN), 5]
  expect((getChartSpan(makeHistory({ nodes: [{ node: 'n1', cpu: late }] })).from - START) / MINUTE).toBe(50)
})
