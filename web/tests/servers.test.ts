import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { GroupViewSchema, TaskSchema } from '../src/generated/hasys/v1/api_pb'
import { hasOnlyOutput, isInSync, parseJoinTask, suggestPatchCommand } from '../src/state/servers'

test('the output stands in for the join command only on an older node', () => {
  expect(hasOnlyOutput(create(TaskSchema, { output: 'added n3' }))).toBe(true)
  expect(hasOnlyOutput(create(TaskSchema, { output: 'added n3', joinCommand: '' }))).toBe(false)
  expect(hasOnlyOutput(create(TaskSchema))).toBe(false)
})

test('a task names the machine that it waits for', () => {
  const parse = (line: string) => parseJoinTask(create(TaskSchema, { spec: { arguments: line.split(' ') } }))
  expect(parse('node replace n1 n4 --address a')).toEqual({ name: 'n4', old: 'n1', waits: true })
  expect(parse('node add w --address a')).toEqual({ name: 'w', waits: false })
  expect(parse('node add n3 --include db')).toEqual({ name: 'n3', waits: true })
  expect(parse('node remove n3')).toBeUndefined()
})

test('a Standby is not in sync while one of its replicas resyncs', () => {
  const group = (state: string) =>
    create(GroupViewSchema, { nodes: { n3: 'Standby' }, resources: [{ copies: [{ node: 'n3', state }] }] })
  expect(isInSync(group('Joining'), 'n3')).toBe(false)
  expect(isInSync(group('InStep'), 'n3')).toBe(true)
  expect(isInSync(group('InStep'), 'n4')).toBe(false)
})

test('a patch command is suggested only if it fits every node', () => {
  expect(suggestPatchCommand(['Debian GNU/Linux 12', 'Ubuntu 24.04'])).toContain('apt-get')
  expect(suggestPatchCommand(['Rocky Linux 9.4'])).toBe('dnf -y upgrade')
  expect(suggestPatchCommand(['Rocky Linux 9.4', 'Ubuntu 24.04'])).toBe('')
  expect(suggestPatchCommand([])).toBe('')
})
