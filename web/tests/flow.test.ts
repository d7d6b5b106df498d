import { expect, test } from 'vitest'
import { computeLayers } from '../src/state/flow'

const getLayerNames = (steps: Record<string, string[]>) =>
  computeLayers(Object.entries(steps).map(([name, after]) => ({ name, after }))).map((layer) =>
    layer.map((step) => step.name),
  )

test('a step is placed after the last of its dependencies', () => {
  expect(getLayerNames({ app: ['db', 'ip'], db: ['disk'], disk: [], ip: [] })).toEqual([
    ['disk', 'ip'],
    ['db'],
    ['app'],
  ])
})

test('a partly received change that looks like a cycle is still laid out', () => {
  expect(
    getLayerNames({ a: ['b'], b: ['a'], c: ['gone'] })
      .flat()
      .sort(),
  ).toEqual(['a', 'b', 'c'])
})
