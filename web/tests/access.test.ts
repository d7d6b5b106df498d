import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { StandingSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { buildGrantCommand, summarizeAccess } from '../src/state/access'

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

test('the grant command quotes names that look like YAML values or shell commands', () => {
  expect(buildGrantCommand({ person: 'no' }, 'no', 'Viewer')).toContain('spec: {person: "no", role: Viewer}')
  const command = buildGrantCommand({ directoryGroup: 'a"b $(id)' }, 'a-b', 'Editor')
  expect(command).toContain("<<'END'")
  expect(command).toContain('spec: {directoryGroup: "a\\"b $(id)", role: Editor}')
})
