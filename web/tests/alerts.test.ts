import { readFileSync } from 'node:fs'
import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import i18next from 'i18next'
import { expect, test } from 'vitest'
import { type ClusterNewsSchema, LiveSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { getFormatter } from '../src/i18n/format'
import { describeCauses, describeNextStep, describeTitle } from '../src/layout/alertText'
import {
  combineAlerts,
  FAILOVER_SHOWN_MS,
  getAlarmCauses,
  getAlerts,
  updateDueTimes,
} from '../src/state/alerts'
import { getClusterCondition } from '../src/state/health'
import { applyMessage, EMPTY_SNAPSHOT, getReach } from '../src/state/snapshot'

const NOW = 1_780_000_000_000
const t = await i18next.init({
  lng: 'en',
  interpolation: { escapeValue: false },
  resources: { en: { translation: { alert: JSON.parse(readFileSync('src/i18n/en/alert.json', 'utf8')) } } },
})
const i18n = { t, translateLabel: String, ...getFormatter('en', 'UTC') }

const healthy = { phase: 'Running', active: 'n1', redundant: true, nodes: { n1: 'Active', n2: 'Standby' } }
const down = { phase: 'Blocked', active: '', redundant: false, reason: 'no node can run it' }
const acknowledged = { acknowledged: { person: 'kim' } }
const group = (name: string, view = {}, details = {}) => ({ view: { name, ...healthy, ...view }, ...details })

function snapshotOf(
  groups: ReturnType<typeof group>[],
  cluster: MessageInitShape<typeof ClusterNewsSchema> = {},
) {
  const base = { id: 'shop', role: 'Viewer', view: { quorum: true }, groups }
  const clusters = [Object.assign(base, cluster)]
  return applyMessage(EMPTY_SNAPSHOT, create(LiveSchema, { time: timestampFromMs(NOW), clusters }))
}
const alertsOf = (...parts: Parameters<typeof snapshotOf>) => getAlerts(snapshotOf(...parts))
const kindsOf = (...parts: Parameters<typeof snapshotOf>) => alertsOf(...parts).map((alert) => alert.kind)
const textsOf = (...parts: Parameters<typeof snapshotOf>) =>
  alertsOf(...parts).flatMap((alert) => [
    describeTitle(alert, NOW, i18n),
    ...describeCauses(alert, i18n),
    describeNextStep(alert, i18n),
  ])

test('diverged writes raise one critical alert, which an acknowledgement does not silence', () => {
  const writes = { node: 'n2', resources: ['db'], commits: 51n, since: timestampFromMs(NOW) }
  const view = { redundant: false, onlyDifferences: true, divergedWrites: [writes] }
  expect(textsOf([group('shop', view)])).toEqual([
    'Acknowledged writes of shop are out of service',
    `51 commits to db on n2 from ${i18n.time(writes.since)} on.`,
    t('alert.divergedNext'),
  ])
  expect(getAlarmCauses(alertsOf([group('shop', view, acknowledged)]))).toEqual(['shop/diverged'])
})

test('intentional states raise no alert', () => {
  const groups = [
    group('healthy'),
    group('stopped', { ...down, phase: 'Stopped', stopped: true }),
    group('paused', { paused: true }),
    group('manual', { failoverMode: 'Manual' }),
    group('maintained', { phase: 'Degraded', inMaintenance: true, redundant: false }),
    group('single', { redundant: false, nodes: { n1: 'Active' } }),
  ]
  expect(kindsOf(groups)).toEqual([])
})

test('under the policy safe, only a missing standby raises an alert', () => {
  const cluster = { view: { quorum: true, policy: 'safe' } }
  expect(kindsOf([group('web', { redundant: false })], cluster)).toEqual([])
  const hindered = { redundant: false, hindered: { n2: 'its replica is behind' } }
  expect(kindsOf([group('web', hindered)], cluster)).toEqual(['alone'])
})

test('500 groups with the same cause make one short alert', () => {
  const groups = Array.from({ length: 500 }, (_, index) => group(`g${100 + index}`, down))
  expect(textsOf(groups, { nodes: [{ name: 'n2', state: 'Lost' }] })).toEqual([
    '500 groups are down. n2 is down or unreachable',
    'g100, g101, g102, g103, g104 and 495 more — no node can run it',
    'Power on or reconnect n2. If that is not possible, force a failover.',
  ])
})

test('a lost quorum is one alert that names the groups that should be serving', () => {
  const groups = [group('db', { heldBy: 'n1' }), group('old', { ...down, stopped: true }), group('web', down)]
  const cluster = { view: { quorum: false }, nodes: [{ name: 'n2', state: 'Lost' }] }
  expect(textsOf(groups, cluster).slice(0, -1)).toEqual([
    'Cluster shop has lost its quorum. n2 is down or unreachable',
    'Not serving: web. Still serving: db.',
  ])
})

test('two Actives are critical, except in a farm', () => {
  const both = { heldBy: 'n1', nodes: { n1: 'Active', n2: 'Active' } }
  const cluster = { view: { quorum: false } }
  expect(getAlarmCauses(alertsOf([group('web', both, acknowledged)], cluster))).toEqual(['shop/split'])
  expect(kindsOf([group('web', { ...both, mode: 'Farm' })], cluster)).toEqual(['quorum'])
  expect(kindsOf([], { view: { quorum: true, rival: 'dr1' } })).toEqual(['sites'])
})

test('the outdated groups of an unreachable cluster raise no alert of their own', () => {
  expect(kindsOf([group('web', down)], { trouble: 'no route' })).toEqual(['unreachable'])
})

test('a lost node is reported once', () => {
  const lost = (name: string) => ({ nodes: [{ name, state: 'Lost' }] })
  expect(kindsOf([group('web')], lost('witness'))).toEqual(['nodes'])
  expect(kindsOf([group('web', { redundant: false })], lost('n2'))).toEqual(['alone'])
})

test('an acknowledgement ends the sound and a warning, but a group that is down stays in the banner', () => {
  const groups = [group('db', { redundant: false }, acknowledged), group('web', down, acknowledged)]
  expect(alertsOf(groups)).toMatchObject([{ kind: 'down', acknowledged: true }])
  expect(getAlarmCauses(alertsOf(groups))).toEqual([])
  expect(getAlarmCauses(alertsOf([...groups, group('mail', down)]))).toEqual(['shop/down/mail'])
})

test('a failover is reported until it is dismissed or old', () => {
  const failedOver = (age: number) => [
    group('web', {}, { lastFailover: { time: timestampFromMs(NOW - age), node: 'n1', cause: 'n2 is lost' } }),
  ]
  expect(textsOf(failedOver(310_000))).toEqual(['web failed over to n1 5 minutes ago', 'n2 is lost', ''])
  expect(getAlerts(snapshotOf(failedOver(5000)), { shop: NOW - 5000 })).toEqual([])
  expect(getAlerts(snapshotOf(failedOver(5000)), { shop: NOW - 6000 })).toHaveLength(1)
  expect(kindsOf(failedOver(FAILOVER_SHOWN_MS))).toEqual([])
})

test('a new problem is shown after a delay, and one that the page loads with at once', () => {
  const alerts = alertsOf([group('db', { phase: 'Starting' }), group('web', down)])
  expect([...updateDueTimes(undefined, alerts, NOW).values()]).toEqual([0, NOW + 30_000])
  const due = updateDueTimes(new Map(), alerts, NOW)
  expect([...updateDueTimes(due, alerts, NOW + 1000).values()]).toEqual([NOW + 2000, NOW + 30_000])
})

test('a headline names the lost nodes that it concerns', () => {
  const lost = (name: string) => ({ nodes: [{ name, state: 'Lost' }] })
  const groups = [group('web', { redundant: false })]
  expect(textsOf(groups, lost('n2'))[0]).toBe(
    'n2 is down or unreachable. web is running on n1. It has no Standby',
  )
  expect(textsOf(groups, lost('n9'))[0]).toBe('web would not survive a node failure')
  expect(textsOf([], lost('n9'))[0]).toBe('n9 is down or unreachable. Cluster shop has lost a node')
})

test('the data is live only as far as the clusters respond', () => {
  const silent = snapshotOf([], { trouble: 'no route' })
  const withCluster = (role: string) =>
    applyMessage(silent, create(LiveSchema, { clusters: [{ id: 'lab', role }] }))
  expect(getReach(EMPTY_SNAPSHOT)).toBe('connecting')
  expect(getReach({ ...EMPTY_SNAPSHOT, time: NOW })).toBe('live')
  expect(getReach(snapshotOf([]))).toBe('live')
  expect(getReach(silent)).toBe('noResponse')
  expect(getReach(withCluster('Viewer'))).toBe('partlyLive')
  expect(getReach(withCluster(''))).toBe('noResponse')
})

test('a lost node and its consequences make one banner, which hides no other cause', () => {
  const cluster = { nodes: [{ name: 'n2', state: 'Lost' }] }
  const bannersOf = (...groups: ReturnType<typeof group>[]) =>
    combineAlerts(alertsOf(groups, cluster)).map(({ alert, consequences }) =>
      [alert, ...consequences].map(({ kind }) => kind).join(),
    )
  const lastFailover = { time: timestampFromMs(NOW), node: 'n1' }
  const moved = group('db', { redundant: false, alone: 'n2: Lost' }, { lastFailover })
  expect(bannersOf(moved)).toEqual(['alone,failover'])
  expect(textsOf([moved], cluster)).not.toContain('n2: Lost')
  expect(bannersOf(moved, group('web', down))).toEqual(['down,alone,failover'])
  expect(bannersOf(moved, group('web', down, acknowledged))).toEqual(['down', 'alone,failover'])
  const behind = group('mail', { redundant: false, alone: 'n3 is behind', hindered: { n3: 'behind' } })
  expect(bannersOf(behind, group('web', down))).toEqual(['down', 'alone'])
  expect(textsOf([behind], cluster)).toContain('n3 is behind')
})

const lostSince = timestampFromMs(NOW - 60_000)
const peerDown = `n2 is down since ${i18n.time(lostSince)}`
const pair = {
  view: { quorum: false, observed: true, policy: 'gateway' },
  nodes: [
    { name: 'n1', state: 'Ready' },
    { name: 'n2', state: 'Lost', lostSince },
  ],
}
const serving = { heldBy: 'n1', redundant: false, alone: 'no response', nodes: { n1: 'Active', n2: 'Lost' } }
const failover = { node: 'n1', took: { seconds: 7n } }
const notHeld = (kind: string) => ({ ...down, nodes: {}, typedReason: { kind, nodes: ['n1'] } })
const pending = { ...notHeld('StartPending'), phase: 'FailingOver', startsIn: { seconds: 4n, nanos: 2e8 } }

test.each([
  ['a pair', pair, 'n1'],
  ['a cluster with a witness', { ...pair, view: { quorum: true } }, ''],
])('the failover of %s is a warning that tells of the service', (_, cluster, heldBy) => {
  const groups = [group('crm', { ...serving, heldBy, failover }, { labels: { 'hasys.display': 'Sales' } })]
  expect(alertsOf(groups, cluster)).toMatchObject([{ level: 'warning' }])
  expect(textsOf(groups, cluster)).toEqual([
    `${peerDown}. Sales failed over to n1 in 7 s and is running. It has no Standby`,
    'Power on or reconnect n2.',
  ])
  expect([...snapshotOf(groups, cluster).clusters.values()].map(getClusterCondition)).toEqual(['alone'])
})

test('of several groups without a Standby, those that have failed over come first', () => {
  expect(textsOf([group('crm', serving), group('web', { ...serving, failover })], pair)).toEqual([
    `${peerDown}. 2 groups are running without a Standby`,
    'web failed over to n1 in 7 s and is running',
    'crm is running on n1',
    'Power on or reconnect n2.',
  ])
})

test('a takeover is announced without advice, and its result follows without a gap', () => {
  const starting = { ...serving, heldBy: '', phase: 'Starting', failover: { node: 'n1' } }
  expect(textsOf([group('crm', pending)], pair)).toEqual([`${peerDown}. crm starts on n1 in about 5 s`, ''])
  expect(textsOf([group('crm', starting)], pair)[0]).toBe(`${peerDown}. crm is failing over to n1`)
  const due = updateDueTimes(new Map(), alertsOf([group('crm', pending)], pair), NOW)
  const after = updateDueTimes(due, alertsOf([group('crm', serving)], pair), NOW + 5000)
  expect([...due, ...after]).toEqual([
    ['shop/takeover', NOW],
    ['shop/alone', NOW],
  ])
})

test('the start after a reboot of the survivor is not called a failover', () => {
  const starting = { ...serving, heldBy: '', phase: 'Starting', failover }
  expect(textsOf([group('crm', starting)], pair)[0]).toBe(`${peerDown}. crm is starting on n1`)
  const groups = [group('crm', starting), group('erp', { ...pending, phase: 'Starting' })]
  expect(textsOf(groups, pair)[0]).toBe(`${peerDown}. 2 groups are starting`)
})

test('a resync asks for no repair', () => {
  const resources = [{ database: { replicas: [{ node: 'n2', state: 'Rewinding' }] } }]
  const texts = textsOf([group('crm', { redundant: false, resources })])
  expect(texts.at(-1)).toBe('Wait until the Standby has caught up.')
})

test('a pair is critical only if a group is down or unknown', () => {
  const getLevels = (view: object) =>
    alertsOf([group('crm', view)], pair).map(({ kind, level }) => `${kind} ${level}`)
  expect(getLevels(notHeld('NotHeld'))).toEqual(['down critical'])
  expect(getLevels(notHeld('PeerAlive'))).toEqual(['unknown critical'])
  expect(getLevels({ ...serving, phase: 'Failed' })).toEqual(['down critical'])
  expect(getLevels({ ...serving, phase: 'Degraded' })).toEqual(['degraded warning'])
  const paused = { ...serving, phase: 'Degraded', typedReason: { kind: 'WritesPaused' } }
  expect(getLevels(paused)).toEqual(['alone warning'])
  expect(textsOf([group('crm', notHeld('NotHeld'))], pair).at(-1)).toContain('recover on a surviving node')
})

test('no banner advises a recovery while a server boots', () => {
  const getAdvice = (cluster: object) =>
    textsOf([group('crm', notHeld('NotHeld'))], { ...pair, ...cluster }).at(-1)
  const wait = t('alert.waitNext')
  expect(wait).toContain('by itself')
  expect(getAdvice({ view: { policy: 'gateway' } })).toBe(wait)
  expect(getAdvice({ nodes: [{ ...pair.nodes[0], agentDown: true }, pair.nodes[1]] })).toBe(wait)
  expect(getAdvice({ nodes: [pair.nodes[0], { name: 'n2', state: 'NotReady' }] })).toBe(wait)
})

test('a lost quorum stays critical with three voters, and with members that observe nothing', () => {
  const groups = [group('crm', notHeld('NotHeld'))]
  expect(kindsOf(groups, { ...pair, view: { observed: true } })).toEqual(['quorum'])
  expect(kindsOf(groups, { ...pair, view: { policy: 'gateway' } })).toEqual(['quorum'])
})
