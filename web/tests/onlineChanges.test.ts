import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { getEffects } from '../src/form/effects'
import type { Change, Manifest } from '../src/form/manifests'
import { GroupViewSchema } from '../src/generated/hasys/v1/api_pb'
import { getGroupActions, getProgramRestart } from '../src/state/actions'

test('only the programs of a serving group can be restarted', () => {
  const resources = [
    { kind: 'VirtualIP', name: 'ip' },
    { kind: 'SystemdUnit', name: 'db' },
  ]
  const view = create(GroupViewSchema, { name: 'crm', active: 'n1', phase: 'Running', resources })
  expect(getGroupActions(view).map(({ name }) => name)).toContain('restartGroup')
  expect(getProgramRestart(view, 'db')?.choices).toEqual(['db'])
  expect(getProgramRestart(view, 'ip')).toBeUndefined()
  expect(getProgramRestart({ ...view, phase: 'Starting' }, 'db')).toBeUndefined()
})

test('the review warns before a group loses its module', () => {
  const group = (spec: object) => ({ kind: 'Group', metadata: { name: 'crm' }, spec }) as Manifest
  const before = group({ module: { name: 'mariadb' } })
  const list = (after: Manifest) => getEffects([{ before, after } as Change], '').map(({ kind }) => kind)
  expect(list(group({}))).toContain('drops')
  expect(list(before)).not.toContain('drops')
})
