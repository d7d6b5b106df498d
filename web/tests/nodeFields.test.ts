import { expect, test } from 'vitest'
import { listAssignments, mergeValues, parseListing } from '../src/pages/settings/nodeFields'

test('a value that differs between the nodes is saved only after an edit', () => {
  const stored = mergeValues([
    { reboot: 'true', 'log.keep': '1' },
    { reboot: 'false', 'log.keep': '1' },
    { 'log.keep': '1' },
  ])
  const settings = [
    { key: 'reboot', value: 'n1: true; n2: false' },
    { key: 'log.keep', value: '1' },
  ]
  expect(parseListing(JSON.stringify({ settings }), ['n1', 'n2'])).toEqual(stored)
  expect(listAssignments(stored, { 'log.keep': '2' })).toEqual(['log.keep=2'])
  expect(listAssignments(stored, { reboot: 'false' })).toEqual(['reboot=false'])
})

test('the details of a feature that is switched off are not saved', () => {
  const stored = { health: 'true', 'health.port': '7415' }
  expect(listAssignments(stored, { 'health.port': '80', health: 'false' })).toEqual(['health=false'])
})
