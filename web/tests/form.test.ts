import { readFileSync } from 'node:fs'
import { create, type DescMessage } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { parseFieldDescriptions } from '../plugins/meanings.ts'
import { getEffects, removeStep, wouldCreateCycle } from '../src/form/effects'
import {
  createManifest,
  diffManifests,
  diffValues,
  getValueAt,
  joinCommand,
  splitCommand,
  withValue,
} from '../src/form/manifests'
import { revertChange } from '../src/form/revert'
import { getFields, getUnions, isPerNode, RESTARTABLE_KINDS, SPECS, STEP_KINDS } from '../src/form/schema'
import { findNodesMissing } from '../src/form/suggestions'
import { buildManifests, DEFAULT_ANSWERS, needsGroupName } from '../src/form/wizard'
import { InventoryResponseSchema } from '../src/generated/hasys/v1/api_pb'
import { EventSchema } from '../src/generated/hasys/v1/objects_pb'
import korean from '../src/i18n/schema.ko.json'

const KINDS = ['Group', 'Monitor', 'Cluster', 'Fencing', ...STEP_KINDS]
const meanings = parseFieldDescriptions(readFileSync('../docs/reference/manifests.md', 'utf8'))

test('the schema provides the type, limits and default of a field', () => {
  const spec = SPECS.get('VirtualIP') as DescMessage
  const fields = new Map(getFields(spec).map((field) => [field.name, field]))
  expect(fields.get('announceInterval')).toMatchObject({ valueType: 'duration', rule: { maxDuration: '1h' } })
  expect(fields.get('onStartFailure')?.choices).toEqual(['Stop', 'Continue'])
  expect(fields.get('address')?.rule.immutable).toBe(true)
  expect(isPerNode(fields.get('interface')?.message as DescMessage)).toBe(true)
  expect(getUnions(SPECS.get('Application') as DescMessage)[0]).toEqual({
    names: ['run', 'start'],
    required: true,
  })
})

test('every field name, choice and description has a Korean translation', () => {
  const names = new Set<string>()
  const choices = new Set<string>()
  const seen = new Set<DescMessage>()
  const visit = (message: DescMessage) => {
    if (seen.has(message)) return
    seen.add(message)
    for (const field of getFields(message)) {
      names.add(field.name)
      for (const choice of field.choices) if (choice !== 'Unspecified') choices.add(choice)
      if (field.message) visit(field.message)
    }
  }
  for (const kind of KINDS) visit(SPECS.get(kind) as DescMessage)
  const texts = Object.entries(meanings).flatMap(([key, text]) =>
    KINDS.includes(key.split(' ')[0] ?? '') && key.includes(' ') ? [text] : [],
  )
  expect([...names].filter((name) => !(name in korean.names))).toEqual([])
  expect([...choices].filter((choice) => !(choice in korean.choices))).toEqual([])
  expect(texts.filter((text) => !(text in korean.meanings))).toEqual([])
})

test('withValue sets the value at a path and leaves the rest unchanged', () => {
  const group = createManifest('Group', 'web', { nodes: [{ name: 'n1' }, { name: 'n2' }] })
  const updated = withValue(group, 'spec.nodes[1].priority', 50)
  expect(getValueAt(updated, 'spec.nodes[1]')).toEqual({ name: 'n2', priority: 50 })
  expect(group.spec.nodes[1]).toEqual({ name: 'n2' })
  expect(withValue(updated, 'spec.nodes[0]', undefined).spec.nodes).toEqual([{ name: 'n2', priority: 50 }])
  expect(withValue(group, 'spec.interface.1', 'eth0').spec.interface).toEqual({ 1: 'eth0' })
})

test('a difference names its field and treats a command as one value', () => {
  const before = { spec: { run: { command: ['nginx'] }, retries: 3 } }
  const after = { spec: { run: { command: ['nginx', '-g', 'daemon off;'] }, retries: 3 } }
  expect(diffValues(before, after)).toEqual([
    { path: 'spec.run.command', before: 'nginx', after: "nginx -g 'daemon off;'" },
  ])
})

test('equal manifests have no changes', () => {
  expect(diffManifests([app], [structuredClone(app)])).toEqual([])
})

test('commands are split as in a shell and survive a round trip', () => {
  for (const words of [['nginx', '-g', 'daemon off;'], ["it's", '', 'a"b'], ['a\\b']])
    expect(splitCommand(joinCommand(words))).toEqual(words)
  expect(splitCommand('a  "b c"d \\  e')).toEqual(['a', 'b cd', ' ', 'e'])
})

const ip = createManifest('VirtualIP', 'ip', { address: '192.0.2.1/24' }, 'web')
const disk = createManifest('SharedDisk', 'disk', { after: ['ip'] }, 'web')
const app = createManifest('Application', 'app', { run: { command: ['x'] }, after: ['disk'] }, 'web')

test('a dependency that would create a cycle is detected', () => {
  expect(wouldCreateCycle('app', 'ip', [ip, disk, app])).toBe(true)
  expect(wouldCreateCycle('ip', 'app', [ip, disk, app])).toBe(false)
  expect(wouldCreateCycle('ip', 'ip', [ip])).toBe(true)
})

test('the dependents of a removed step inherit its dependencies', () => {
  expect(removeStep('disk', [ip, disk, app]).map((item) => item.spec.after)).toEqual([undefined, ['ip']])
})

test('changing a dependency restarts nothing, but changing the command does', () => {
  const getEffectsOf = (after: typeof app) => getEffects(diffManifests([app], [after]), 'n1')
  expect(getEffectsOf(withValue(app, 'spec.after', ['ip']))).toMatchObject([
    { kind: 'order', disruptive: false },
  ])
  expect(getEffectsOf(withValue(app, 'spec.run.command', ['y']))).toMatchObject([
    { kind: 'restarts', disruptive: true },
  ])
  expect(getEffectsOf(withValue(app, 'spec.restart', { retries: 1 }))).toMatchObject([
    { kind: 'settings', disruptive: false },
  ])
})

test('a group leaves a node that is removed from its node list', () => {
  const group = createManifest('Group', 'web', { nodes: [{ name: 'n1' }, { name: 'n2' }] })
  const changes = diffManifests([group], [withValue(group, 'spec.nodes[0]', undefined)])
  expect(getEffects(changes, 'n1')).toEqual([{ kind: 'leaves', name: 'web', node: 'n1', disruptive: true }])
  expect(getEffects(changes, 'n2')).toMatchObject([{ kind: 'settings', disruptive: false }])
})

test('the wizard builds a group whose service starts after its address and disk', () => {
  const answers = {
    ...DEFAULT_ANSWERS,
    name: 'web',
    nodes: ['n2', 'n1'],
    address: '192.0.2.9/24',
    serviceType: 'unit' as const,
    unit: 'nginx',
    storage: 'sharedDisk' as const,
    device: '/dev/sdb',
    mountPoint: '/srv',
    checkType: 'tcp' as const,
  }
  const [group, , , service, monitor] = buildManifests(answers)
  expect(group?.spec.nodes).toEqual([
    { name: 'n2', priority: 100 },
    { name: 'n1', priority: 50 },
  ])
  expect(service?.spec).toEqual({ unit: 'nginx.service', after: ['web-ip', 'web-disk'] })
  expect(monitor?.spec.restart).toEqual({ resource: 'web-service' })
})

test('a group name is requested only for the files that have none', () => {
  expect(needsGroupName('! mine\nvrrp_instance web {\n}')).toBe(false)
  expect(needsGroupName('primitive ip IPaddr2 params ip=192.0.2.1')).toBe(false)
  expect(needsGroupName('<safe>')).toBe(true)
  expect(needsGroupName('HB_GRPN=GROUP\nexport HB_GRPN')).toBe(true)
})

test('nodes that lack a systemd unit are reported in advance', () => {
  const makeInventory = (node: string, ...names: string[]) =>
    create(InventoryResponseSchema, { node, users: ['root'], units: names.map((name) => ({ name })) })
  const inventories = [
    makeInventory('n1', 'nginx.service', 'postgresql@.service'),
    makeInventory('n2'),
    makeInventory('n3'),
  ]
  const findMissing = (unit: string) =>
    findNodesMissing('SystemdUnit', 'spec.unit', unit, ['n1', 'n2'], inventories)
  expect(findMissing('nginx.service')).toEqual(['n2'])
  expect(findMissing('postgresql@15-main.service')).toEqual(['n2'])
  expect(findNodesMissing('Delay', 'spec.duration', '3s', ['n1'], inventories)).toEqual([])
})

test('reverting a change restores the manifests and their dependencies', () => {
  const makeEvent = (reason: string, kind: string, name: string, before?: object) =>
    create(EventSchema, {
      reason,
      regarding: { kind, name },
      before: before ? JSON.stringify(before) : '',
    })
  const items = [ip, disk, app]
  const changed = makeEvent('ObjectChanged', 'SharedDisk', 'disk', withValue(disk, 'spec.after', undefined))
  expect(revertChange(items, changed)?.map((item) => item.spec.after)).toEqual([
    undefined,
    undefined,
    ['disk'],
  ])
  const created = makeEvent('ObjectCreated', 'SharedDisk', 'disk')
  expect(revertChange(items, created)?.map((item) => item.spec.after)).toEqual([undefined, ['ip']])
  const deleted = makeEvent('ObjectDeleted', 'Monitor', 'look', createManifest('Monitor', 'look', {}, 'web'))
  expect(revertChange(items, deleted)).toHaveLength(4)
  expect(revertChange(items, makeEvent('ObjectChanged', 'VirtualIP', 'ip', ip))).toBeUndefined()
  expect(revertChange(items, makeEvent('ObjectChanged', 'VirtualIP', 'ip'))).toBeUndefined()
})

test('the kinds of resources come from the schema', () => {
  const resources = [...SPECS].filter(([, spec]) => 'after' in spec.field).map(([kind]) => kind)
  expect([...STEP_KINDS].sort()).toEqual(resources.sort())
  expect(RESTARTABLE_KINDS).toEqual(
    expect.arrayContaining(['Application', 'Database', 'SystemdUnit', 'PostgreSQL']),
  )
  expect(RESTARTABLE_KINDS).not.toContain('Monitor')
})
