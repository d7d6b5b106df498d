import { expect, test } from 'vitest'
import { isInBusinessGroup, listBusinessGroups, parseBusinessLabel } from '../src/state/businessGroups'
import type { Condition, GroupRow } from '../src/state/health'

const makeRow = (businessGroup: string, condition: Condition = 'well') =>
  ({ businessGroup, condition }) as GroupRow

test('a label names any number of business groups by their full paths', () => {
  expect(parseBusinessLabel('plant 1 / line 2, accounting,')).toEqual(['plant 1/line 2', 'accounting'])
  expect(parseBusinessLabel('')).toEqual([])
})

test('a business group counts each descendant group once and has the worst condition among them', () => {
  const rows = [
    makeRow('plant/line 10'),
    makeRow('plant/line 2, plant', 'failed'),
    makeRow('plants'),
    makeRow(''),
  ]
  const summary = listBusinessGroups(rows).map(
    (entry) => `${entry.depth} ${entry.name} ${entry.count} ${entry.condition}`,
  )
  expect(summary).toEqual(['0 plant 2 failed', '1 line 2 1 failed', '1 line 10 1 well', '0 plants 1 well'])
  expect(rows.map((row) => isInBusinessGroup(row, 'plant'))).toEqual([true, true, false, false])
  expect(rows.every((row) => isInBusinessGroup(row, ''))).toBe(true)
})
