import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { expect, test } from 'vitest'
import { LiveSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { GroupViewSchema } from '../src/generated/hasys/v1/api_pb'
import { containsPassword, generatePassphrase, toSecrets, withHostKey } from '../src/pages/backups/repository'
import { getAlerts } from '../src/state/alerts'
import { findMassChange, getBackupState, getLastBackupTime } from '../src/state/backups'
import { applyMessage, EMPTY_SNAPSHOT } from '../src/state/snapshot'

const at = timestampFromMs
const directory = { kind: 'ReplicatedDirectory', name: 'files' }
const healthy = { name: 'shop', phase: 'Running', redundant: true, resources: [directory] }
const viewOf = (fields: MessageInitShape<typeof GroupViewSchema> = {}) =>
  create(GroupViewSchema, Object.assign({ ...healthy }, fields))

/** Return one backup for each character, at the times 10, 20 and so on. An exclamation mark is a mass change. */
function history(marks: string, status = {}) {
  const backups = [...marks].map((id, index) => ({
    id,
    time: at(10 * index + 10),
    massChange: id === '!',
    lastIntact: marks[index - 1],
  }))
  return { status: { backups, ...status }, recentChanges: ['!'] }
}

function database(backup?: object) {
  return { kind: 'PostgreSQL', name: 'db', database: { replicas: [{ details: { backup } }] } }
}

test('a group is backed up only if all of its data is', () => {
  const report = { backups: [{ finished: at(5), inHistory: true }], nextDue: at(99) }
  const stateOf = (fields = {}) => getBackupState(viewOf(fields))
  expect(stateOf({ resources: [] })).toBe('noData')
  expect(stateOf()).toBe('off')
  expect(stateOf({ resources: [{ kind: 'SharedDisk' }] })).toBe('off')
  expect(stateOf({ backup: history('') })).toBe('empty')
  expect(stateOf({ backup: history('a') })).toBe('current')
  expect(stateOf({ backup: { ...history('a'), notCovered: ['/srv'] } })).toBe('partial')
  expect(stateOf({ backup: history('a', { failure: 'full', running: true }) })).toBe('failed')
  expect(stateOf({ resources: [database(report)] })).toBe('current')
  expect(stateOf({ resources: [directory, database(report)] })).toBe('partial')
  expect(stateOf({ backup: history('a'), resources: [database({ overdue: true })] })).toBe('overdue')
  expect(getLastBackupTime(viewOf({ backup: history('a'), resources: [database(report)] }))).toBe(5)
})

test('the proposed backup precedes the first mass change that was not dismissed', () => {
  const view = viewOf({ backup: history('a!b!!c') })
  expect([0, 20, 50].map((dismissed) => findMassChange(view, dismissed)?.before?.id)).toEqual([
    'a',
    'b',
    undefined,
  ])
})

test('a gradual change began before the previous backup, and the cluster decides whether it is recent', () => {
  const change = { id: 'c', time: at(30), massChange: true, lastIntact: 'a' }
  const status = { backups: [...history('ab').status.backups, change] }
  const find = (...recentChanges: string[]) => findMassChange(viewOf({ backup: { status, recentChanges } }))
  expect(find('c')?.before?.id).toBe('a')
  expect(find()).toBeUndefined()
})

test('mass changes and failed backups raise alerts', () => {
  const groups = [{ view: viewOf({ backup: history('a!', { failure: 'full' }) }) }]
  const clusters = [{ id: 'c', role: 'Viewer', view: { quorum: true }, groups }]
  const snapshot = applyMessage(EMPTY_SNAPSHOT, create(LiveSchema, { time: at(30), clusters }))
  expect(getAlerts(snapshot).map(({ kind }) => kind)).toEqual(['massChange', 'backup'])
  expect(getAlerts(snapshot, { 'c/shop': 20 }).map(({ kind }) => kind)).toEqual(['backup'])
})

test('a password in a location is found before it reaches a command line', () => {
  const unsafe = ['rest:https://kim:a/b@nas/', 's3:key:secret@nas/bucket', 'sftp://kim:pw@nas/x']
  const safe = ['sftp:kim@nas:/x', 'sftp://kim@nas:22//x', 's3:https://nas:9000/b', '/mnt/a:b@c']
  expect([...unsafe, ...safe].filter(containsPassword)).toEqual(unsafe)
})

test('credentials go only to the kind of repository that they belong to', () => {
  const values = { user: 'id', password: 'a$b#c', sshKey: 'KEY', region: '', authority: '' }
  expect(toSecrets({ ...values, location: '/mnt' }, 'p')).toEqual({ 'passphrase-file': 'p' })
  expect(toSecrets({ ...values, location: 'sftp:nas:/x' }, '')).toEqual({ 'secret-file': 'KEY\n' })
  expect(toSecrets({ ...values, location: 's3:nas/b' }, '')).toEqual({
    'secret-file': 'AWS_ACCESS_KEY_ID="id"\nAWS_SECRET_ACCESS_KEY="a$b#c"\n',
  })
})

test('a task for SFTP names the host key, even if none is confirmed yet', () => {
  expect(withHostKey({}, '/mnt', '')).toEqual({})
  expect(withHostKey({}, 'sftp:nas:/x', '')).toEqual({ 'secret-file': 'HOST_KEY=\n' })
  expect(withHostKey({ 'secret-file': 'KEY\n' }, 'sftp:nas:/x', 'SHA256:a')).toEqual({
    'secret-file': 'KEY\nHOST_KEY=SHA256:a\n',
  })
})

test('generated passphrases are long and differ', () => {
  expect(generatePassphrase()).toMatch(/^\w{5}(-\w{5}){5}$/)
  expect(generatePassphrase()).not.toBe(generatePassphrase())
})
