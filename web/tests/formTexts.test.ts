import { readFileSync } from 'node:fs'
import type { DescMessage } from '@bufbuild/protobuf'
import { expect, test, vi } from 'vitest'
import { parseFieldDescriptions } from '../plugins/meanings.ts'
import { createFieldLabels } from '../src/form/labels'
import { createManifest } from '../src/form/manifests'
import { deriveName, isValidName, withDisplayName } from '../src/form/names'
import { listNewPrograms } from '../src/form/programs'
import { getFields, isPerNode, SPECS, STEP_KINDS } from '../src/form/schema'
import { buildManifests, DEFAULT_ANSWERS } from '../src/form/wizard'
import english from '../src/i18n/fields.en.json'
import korean from '../src/i18n/fields.ko.json'

vi.mock('virtual:meanings', () => ({
  default: parseFieldDescriptions(readFileSync('../docs/reference/manifests.md', 'utf8')),
}))
vi.mock('../src/i18n/format', () => ({}))
vi.mock('../src/api/client', () => ({}))

function listPaths(message: DescMessage, path: string): string[] {
  return getFields(message).flatMap((field) => {
    const own = `${path}.${field.name}`
    if (!field.message || isPerNode(field.message)) return own
    return [own, ...listPaths(field.message, field.cardinality === 'list' ? `${own}[]` : own)]
  })
}

/** Every field that a form shows. A group's mode and module record are not among them. */
const FIELDS = ['Group', 'Monitor', 'Cluster', 'Fencing', ...STEP_KINDS].flatMap((kind) =>
  listPaths(SPECS.get(kind) as DescMessage, 'spec')
    .filter((path) => kind !== 'Group' || !/^spec\.(mode|module)/.test(path))
    .map((path) => [kind, path] as const),
)

test('no help text speaks of manifests, field names or hasys commands', () => {
  const { getDescription } = createFieldLabels('en')
  const jargon = /absent|If false|`|"hasys |failover\.\w|node\.yaml|stopTimeout|VirtualIP|Replicated[A-Z]/
  expect(FIELDS.filter(([kind, path]) => jargon.test(getDescription(kind, path)))).toEqual([])
})

test('every text for the forms belongs to a field, and every help text has a translation', () => {
  const keys = [english, korean].flatMap(({ labels, help }) => Object.keys({ ...labels, ...help }))
  const matches =
    (key: string) =>
    ([kind, path]: readonly [string, string]) =>
      key.startsWith('* ')
        ? path.endsWith(`.${key.slice(2)}`)
        : key === `${kind} ${path.slice('spec.'.length)}`
  expect(keys.filter((key) => !FIELDS.some(matches(key)))).toEqual([])
  expect(Object.keys(korean.help)).toEqual(Object.keys(english.help))
})

test('a path is described by the labels of the form', () => {
  expect(createFieldLabels('en').getTrail('Group', 'spec.nodes[1].priority')).toBe('Nodes 2 › Priority')
})

test.each([
  ['Order DB (main)', 'order-db-main'],
  ['주문 서비스', 'jumun-seobiseu'],
  ['주문'.normalize('NFD'), 'jumun'],
  ['Café №1', 'cafe-no1'],
  ['受注', 'service'],
  ['Web', 'web-2'],
  [`${'a'.repeat(39)} b`, 'a'.repeat(39)],
])('the technical name of %s is %s', (text, name) => {
  expect(deriveName(text, (candidate) => candidate === 'web')).toBe(name)
  expect(isValidName(name)).toBe(true)
})

test('removing a display name restores the manifest', () => {
  const group = createManifest('Group', 'web', {})
  expect(withDisplayName(withDisplayName(group, '웹'), '')).toEqual(group)
})

test('only new programs outside the data of the group are looked for', () => {
  const build = (command: string, nodes = ['n1']) =>
    buildManifests({
      ...DEFAULT_ANSWERS,
      name: 'g',
      nodes,
      command,
      storage: 'directory',
      directory: '/srv/g',
    })
  expect(listNewPrograms(build('nginx'), [])).toMatchObject([
    { node: 'n1', field: 'spec.run.command', candidates: expect.arrayContaining(['/usr/sbin/nginx']) },
  ])
  expect(listNewPrograms(build('/srv/g/run'), [])).toEqual([])
  expect(listNewPrograms(build('nginx -v', ['n1', 'n2']), build('nginx'))).toMatchObject([{ node: 'n2' }])
})
