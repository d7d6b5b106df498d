import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { GroupNewsSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { GroupViewSchema, NodeViewSchema } from '../src/generated/hasys/v1/api_pb'
import { getFirstStandbys, getSites } from '../src/state/sites'

const makeNode = (name: string, site: string, state: string) =>
  [name, create(NodeViewSchema, { name, site, state })] as const

test('an unreachable site may still be running the groups last seen there', () => {
  const nodes = new Map([
    makeNode('n1', '', 'Lost'),
    makeNode('n2', '', 'Lost'),
    makeNode('dr1', 'busan', 'Ready'),
  ])
  const groups = new Map([['web', create(GroupNewsSchema, { view: { name: 'web', active: 'n1' } })]])
  expect(getSites({ nodes, groups })).toEqual([
    { name: '', nodes: ['n1', 'n2'], unreachable: true, activeGroups: ['web'] },
    { name: 'busan', nodes: ['dr1'], unreachable: false, activeGroups: [] },
  ])
})

test('a node at the DR site is not named as the one that takes over', () => {
  const nodes = new Map([
    makeNode('n1', '', 'Ready'),
    makeNode('n2', '', 'Ready'),
    makeNode('dr1', 'busan', 'Ready'),
  ])
  const view = create(GroupViewSchema, {
    active: 'n1',
    nodes: { n1: 'Active', n2: 'Standby', dr1: 'Standby' },
  })
  expect(getFirstStandbys({ nodes }, view)).toEqual(['n2'])
})
