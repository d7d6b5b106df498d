import { expect, test } from 'vitest'
import { folders, foldersOf, isIn } from '../src/state/businessGroups'
import type { Condition, GroupRow } from '../src/state/health'

const row = (business: string, condition: Condition = 'well') => ({ business, condition }) as GroupRow

test('a label names one folder, or several, each with those above it', () => {
  expect(foldersOf('plant 1 / line 2, accounting,')).toEqual(['plant 1/line 2', 'accounting'])
  expect(foldersOf('')).toEqual([])
})

test('a folder has what is in those below it, counted once, and is as bad as its worst group', () => {
  const rows = [row('plant/line 10'), row('plant/line 2, plant', 'failed'), row('plants'), row('')]
  const told = folders(rows).map((one) => `${one.depth} ${one.name} ${one.count} ${one.condition}`)
  expect(told).toEqual(['0 plant 2 failed', '1 line 2 1 failed', '1 line 10 1 well', '0 plants 1 well'])
  expect(rows.map((one) => isIn(one, 'plant'))).toEqual([true, true, false, false])
  expect(rows.every((one) => isIn(one, ''))).toBe(true)
})
