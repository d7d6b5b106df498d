import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { StandingSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { summarizeAccess } from '../src/state/access'
import {
  type Grant,
  isComplete,
  locksOut,
  renamePaths,
  toAccess,
  toGrant,
  withAncestors,
} from '../src/state/grants'

test('clusters in which a user has the same access share one row', () => {
  const entries = [
    { cluster: 'seoul', role: 'Operator' },
    { cluster: 'busan', role: 'Viewer', groups: { web: 'Operator' } },
    { cluster: 'daegu', role: 'Operator' },
    { cluster: 'jeju', access: 'kim' },
  ].map((entry) => create(StandingSchema, entry))
  expect(
    summarizeAccess(entries).map((summary) => summary.clusters.map((cluster) => cluster.cluster)),
  ).toEqual([['seoul', 'daegu'], ['busan'], ['jeju']])
})

const KIM: Grant = {
  user: 'kim',
  directoryGroup: '',
  role: 'Administrator',
  allGroups: true,
  groups: [],
  businessGroups: [],
  labels: {},
}

test('a grant survives the conversion to an Access, including labels from a manifest', () => {
  const grant: Grant = {
    ...KIM,
    role: 'Viewer',
    allGroups: false,
    groups: ['web'],
    businessGroups: ['1공장/2라인', 'sales'],
    labels: { team: 'a' },
  }
  expect(toGrant(toAccess(grant))).toEqual(grant)
  expect(toGrant(toAccess({ ...grant, allGroups: true }))).toEqual({ ...KIM, role: 'Viewer' })
})

test('a grant for selected groups is incomplete without one, because it would cover all groups', () => {
  expect(isComplete({ ...KIM, allGroups: false })).toBe(false)
  expect(isComplete({ ...KIM, user: ' ' })).toBe(false)
  expect(isComplete(KIM)).toBe(true)
})

test.each(['김철수', 'Lee.J@x.kr', `${'a'.repeat(49)}.${'b'.repeat(30)}`])(
  'the Access of %s gets a valid name',
  (user) => {
    expect(toAccess({ ...KIM, user }).metadata?.name).toMatch(/^[a-z0-9][a-z0-9-]{0,61}[a-z0-9]$/)
  },
)

test('users cannot lower their own role unless another role replaces it', () => {
  const kim = { name: 'kim', directoryGroups: ['ops'] }
  const ops = { ...KIM, user: '', directoryGroup: 'ops' }
  const lee = { ...KIM, user: 'lee' }
  expect(locksOut(kim, [KIM, lee], [lee])).toBe(true)
  expect(locksOut(kim, [ops], [{ ...ops, role: 'Editor' }])).toBe(true)
  expect(locksOut(kim, [{ ...KIM, allGroups: false }], [])).toBe(true)
  expect(locksOut(kim, [KIM, ops], [KIM])).toBe(false)
  expect(locksOut(kim, [KIM, lee], [KIM])).toBe(false)
})

test('renaming a business group moves those below it, but not those with a longer name', () => {
  expect(renamePaths(['plant 1', 'plant 1/line 2', 'plant 10'], 'plant 1', 'east')).toEqual([
    'east',
    'east/line 2',
    'plant 10',
  ])
  expect(withAncestors(['b/c', 'a'])).toEqual(['a', 'b', 'b/c'])
})
