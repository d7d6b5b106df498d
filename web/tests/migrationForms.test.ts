import type { TFunction } from 'i18next'
import { expect, test, vi } from 'vitest'
import { syncFencingLevels } from '../src/form/fencing'
import { createManifest, withValue } from '../src/form/manifests'
import { getParameterChoices, listNewAgentUses } from '../src/form/ocf'
import { summarizeManifest } from '../src/form/summary'

vi.mock('../src/api/client', () => ({}))

const echo = ((key: string, values: object) =>
  `${key} ${Object.values(values ?? {})}`) as unknown as TFunction

test('a boolean is offered in the spelling of its default', () => {
  const getChoices = (defaultValue: string) =>
    getParameterChoices({ type: 'boolean', choices: [], defaultValue })
  expect([getChoices('No'), getChoices('1'), getChoices('')]).toEqual([
    ['yes', 'no'],
    ['1', '0'],
    ['true', 'false'],
  ])
})

test('an OCF resource is checked again only after a change or on a new node', () => {
  const build = (port: string, nodes: string[]) => [
    createManifest('Group', 'g', { nodes: nodes.map((name) => ({ name })) }),
    createManifest('OcfResource', 'cache', { agent: 'ocf:test:Cache', parameters: { port } }, 'g'),
  ]
  const findNodes = (port: string, nodes: string[]) =>
    listNewAgentUses(build(port, nodes), build('1', ['n1'])).map(({ node }) => node)
  expect(findNodes('1', ['n1', 'n2'])).toEqual(['n2'])
  expect(findNodes('2', ['n1', 'n2'])).toEqual(['n1', 'n2'])
})

test('adding a fencing level keeps the existing agent as the first level', () => {
  const device = { agent: 'fence_ipmilan', options: { ip: '192.0.2.1' } }
  const single = createManifest('Fencing', 'n1', { ...device, action: 'Off' })
  const fencing = syncFencingLevels(withValue(single, 'spec.levels[0]', {}))
  expect(fencing.spec).toEqual({ action: 'Off', levels: [{ devices: [device] }, { devices: [{}] }] })
  expect(syncFencingLevels(withValue(fencing, 'spec.levels', [])).spec).toEqual({ action: 'Off' })
  const named = withValue(fencing, 'spec.levels[1].devices', [{ agent: 'a' }, { agent: 'b' }])
  expect(summarizeManifest(named, echo)[1]).toBe('summary.fenceFallback a + b')
})

test('the summary of a group states its placement rules', () => {
  const group = createManifest('Group', 'web', { placement: { with: 'db', apartFrom: ['a', 'b'] } })
  expect(summarizeManifest(group, echo)).toEqual([
    'summary.placement_with db',
    'summary.placement_apartFrom a, b',
  ])
})
