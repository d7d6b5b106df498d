import { readFileSync } from 'node:fs'
import { create, type DescMessage } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { readMeanings } from '../plugins/meanings.ts'
import { closesCircle, effectsOf, withoutStep } from '../src/form/effects'
import {
  changesOf,
  differences,
  joinWords,
  manifest,
  splitWords,
  valueAt,
  withValue,
} from '../src/form/manifests'
import { withoutChange } from '../src/form/revert'
import { fieldsOf, isPerNode, SPECS, STEPS, unionsOf } from '../src/form/schema'
import { lacking } from '../src/form/suggestions'
import { beginning, NOTHING, productOf } from '../src/form/wizard'
import { InventoryResponseSchema } from '../src/generated/hasys/v1/api_pb'
import { EventSchema } from '../src/generated/hasys/v1/objects_pb'
import korean from '../src/i18n/schema.ko.json'

const KINDS = ['Group', 'Monitor', 'Cluster', 'Fencing', ...STEPS]
const meanings = readMeanings(readFileSync('../docs/reference/manifests.md', 'utf8'))

test('the schema says what a field takes, its limits and its default', () => {
  const spec = SPECS.get('VirtualIP') as DescMessage
  const fields = new Map(fieldsOf(spec).map((one) => [one.name, one]))
  expect(fields.get('announceInterval')).toMatchObject({ value: 'duration', rule: { maxDuration: '1h' } })
  expect(fields.get('onStartFailure')?.choices).toEqual(['Stop', 'Continue'])
  expect(fields.get('address')?.rule.immutable).toBe(true)
  expect(isPerNode(fields.get('interface')?.message as DescMessage)).toBe(true)
  expect(unionsOf(SPECS.get('Application') as DescMessage)[0]).toEqual({
    names: ['run', 'start'],
    required: true,
  })
})

test('each name, choice and meaning of a form is there in Korean', () => {
  const names = new Set<string>()
  const choices = new Set<string>()
  const seen = new Set<DescMessage>()
  const look = (message: DescMessage) => {
    if (seen.has(message)) return
    seen.add(message)
    for (const field of fieldsOf(message)) {
      names.add(field.name)
      for (const one of field.choices) if (one !== 'Unspecified') choices.add(one)
      if (field.message) look(field.message)
    }
  }
  for (const kind of KINDS) look(SPECS.get(kind) as DescMessage)
  const texts = Object.entries(meanings).flatMap(([key, text]) =>
    KINDS.includes(key.split(' ')[0] ?? '') && key.includes(' ') ? [text] : [],
  )
  expect([...names].filter((one) => !(one in korean.names))).toEqual([])
  expect([...choices].filter((one) => !(one in korean.choices))).toEqual([])
  expect(texts.filter((one) => !(one in korean.meanings))).toEqual([])
})

test('a value is put where its path says, and everything else stays', () => {
  const group = manifest('Group', 'web', { nodes: [{ name: 'n1' }, { name: 'n2' }] })
  const made = withValue(group, 'spec.nodes[1].priority', 50)
  expect(valueAt(made, 'spec.nodes[1]')).toEqual({ name: 'n2', priority: 50 })
  expect(group.spec.nodes[1]).toEqual({ name: 'n2' })
  expect(withValue(made, 'spec.nodes[0]', undefined).spec.nodes).toEqual([{ name: 'n2', priority: 50 }])
  expect(withValue(group, 'spec.interface.1', 'eth0').spec.interface).toEqual({ 1: 'eth0' })
})

test('a difference names its field; a command is one value', () => {
  const before = { spec: { run: { command: ['nginx'] }, retries: 3 } }
  const after = { spec: { run: { command: ['nginx', '-g', 'daemon off;'] }, retries: 3 } }
  expect(differences(before, after)).toEqual([
    { path: 'spec.run.command', before: 'nginx', after: "nginx -g 'daemon off;'" },
  ])
})

test('what was read twice is the same', () => {
  expect(changesOf([app], [structuredClone(app)])).toEqual([])
})

test('a command is split as in a shell, and written so that it is split the same way', () => {
  for (const words of [['nginx', '-g', 'daemon off;'], ["it's", '', 'a"b'], ['a\\b']])
    expect(splitWords(joinWords(words))).toEqual(words)
  expect(splitWords('a  "b c"d \\  e')).toEqual(['a', 'b cd', ' ', 'e'])
})

const ip = manifest('VirtualIP', 'ip', { address: '192.0.2.1/24' }, 'web')
const disk = manifest('SharedDisk', 'disk', { after: ['ip'] }, 'web')
const app = manifest('Application', 'app', { run: { command: ['x'] }, after: ['disk'] }, 'web')

test('an arrow that would close a circle is known', () => {
  expect(closesCircle('app', 'ip', [ip, disk, app])).toBe(true)
  expect(closesCircle('ip', 'app', [ip, disk, app])).toBe(false)
  expect(closesCircle('ip', 'ip', [ip])).toBe(true)
})

test('who waited for a step that goes waits for what it waited for', () => {
  expect(withoutStep('disk', [ip, disk, app]).map((one) => one.spec.after)).toEqual([undefined, ['ip']])
})

test('a changed arrow restarts nothing; another command does', () => {
  const told = (after: typeof app) => effectsOf(changesOf([app], [after]), 'n1')
  expect(told(withValue(app, 'spec.after', ['ip']))).toMatchObject([{ what: 'order', felt: false }])
  expect(told(withValue(app, 'spec.run.command', ['y']))).toMatchObject([{ what: 'restarts', felt: true }])
  expect(told(withValue(app, 'spec.restart', { retries: 1 }))).toMatchObject([
    { what: 'settings', felt: false },
  ])
})

test('a group leaves a node that may no longer run it', () => {
  const group = manifest('Group', 'web', { nodes: [{ name: 'n1' }, { name: 'n2' }] })
  const changes = changesOf([group], [withValue(group, 'spec.nodes[0]', undefined)])
  expect(effectsOf(changes, 'n1')).toEqual([{ what: 'leaves', name: 'web', node: 'n1', felt: true }])
  expect(effectsOf(changes, 'n2')).toMatchObject([{ what: 'settings', felt: false }])
})

test('a few answers become a group whose service starts after its address and its disk', () => {
  const answers = {
    ...NOTHING,
    name: 'web',
    nodes: ['n2', 'n1'],
    address: '192.0.2.9/24',
    unit: 'nginx',
    device: '/dev/sdb',
    mountPoint: '/srv',
    checks: 'tcp' as const,
  }
  const [group, , , service, monitor] = beginning(answers)
  expect(group?.spec.nodes).toEqual([
    { name: 'n2', priority: 100 },
    { name: 'n1', priority: 50 },
  ])
  expect(service?.spec).toEqual({ unit: 'nginx.service', after: ['web-ip', 'web-disk'] })
  expect(monitor?.spec.restart).toEqual({ resource: 'web-service' })
})

test('settings tell which product wrote them', () => {
  expect(productOf('! mine\nvrrp_instance web {\n}')).toBe('keepalived')
  expect(productOf('HB_GRPN=GROUP\nexport HB_GRPN')).toBe('hasys-v5')
})

test('a node that lacks a service is named before it matters', () => {
  const machine = (node: string, ...names: string[]) =>
    create(InventoryResponseSchema, { node, users: ['root'], units: names.map((name) => ({ name })) })
  const there = [machine('n1', 'nginx.service', 'postgresql@.service'), machine('n2'), machine('n3')]
  const lack = (unit: string) => lacking('SystemdUnit', 'spec.unit', unit, ['n1', 'n2'], there)
  expect(lack('nginx.service')).toEqual(['n2'])
  expect(lack('postgresql@15-main.service')).toEqual(['n2'])
  expect(lacking('Delay', 'spec.duration', '3s', ['n1'], there)).toEqual([])
})

test('a change is taken back in the forms, with its arrows', () => {
  const told = (reason: string, kind: string, name: string, before?: object) =>
    create(EventSchema, {
      reason,
      regarding: { kind, name },
      before: before ? JSON.stringify(before) : '',
    })
  const items = [ip, disk, app]
  const changed = told('ObjectChanged', 'SharedDisk', 'disk', withValue(disk, 'spec.after', undefined))
  expect(withoutChange(items, changed)?.map((one) => one.spec.after)).toEqual([
    undefined,
    undefined,
    ['disk'],
  ])
  const created = told('ObjectCreated', 'SharedDisk', 'disk')
  expect(withoutChange(items, created)?.map((one) => one.spec.after)).toEqual([undefined, ['ip']])
  const deleted = told('ObjectDeleted', 'Monitor', 'look', manifest('Monitor', 'look', {}, 'web'))
  expect(withoutChange(items, deleted)).toHaveLength(4)
  expect(withoutChange(items, told('ObjectChanged', 'VirtualIP', 'ip', ip))).toBeUndefined()
  expect(withoutChange(items, told('ObjectChanged', 'VirtualIP', 'ip'))).toBeUndefined()
})
