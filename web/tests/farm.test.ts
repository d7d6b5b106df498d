import { expect, test } from 'vitest'
import { type Balancing, buildManifests, FARM_ANSWERS, isValidBalancing } from '../src/form/wizard'

const rules: Balancing = { affinity: 'ports', ports: ['443'], weights: { n2: 0, n3: 5 } }
const specOf = (balancing: Balancing) =>
  buildManifests({ ...FARM_ANSWERS, name: 'www', nodes: ['n1', 'n2'], balancing })[0]?.spec

test('a farm gets the weights of its nodes and only the chosen kind of affinity', () => {
  expect(specOf(rules)).toEqual({
    mode: 'Farm',
    nodes: [
      { name: 'n1', weight: 1 },
      { name: 'n2', weight: 0 },
    ],
    farm: { stickyPorts: [443] },
  })
  expect(specOf({ ...rules, affinity: 'all' })?.farm).toEqual({ sticky: true })
})

test('affinity for some ports needs valid ports', () => {
  expect(isValidBalancing(rules)).toBe(true)
  for (const ports of [[], ['https'], ['0'], ['80', '65536']])
    expect(isValidBalancing({ ...rules, ports })).toBe(false)
})
