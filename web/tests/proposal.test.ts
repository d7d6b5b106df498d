import type { TFunction } from 'i18next'
import { expect, test } from 'vitest'
import { listTopics, type Proposal } from '../src/pages/new/proposal'

const t = ((key: string) => key) as TFunction
const FROM_EARLIER_VERSION: Proposal = {
  fingerprint: '',
  ports: [],
  parameters: {},
  objects: [],
  changes: [],
  restartOn: '',
  warnings: [],
  obstacles: [],
  fixes: {},
}

test('a proposal from an earlier version has only the topics of its objects', () => {
  expect(listTopics(FROM_EARLIER_VERSION, t).map(([topic]) => topic)).toEqual([
    'nodes',
    'data',
    'checks',
    'interruption',
  ])
})

test('the change of a group shows its effects instead of the whole group', () => {
  const change = {
    units: [{ name: 'php.service', reason: 'nginx uses it' }],
    effects: ['It restarts.'],
    standbySteps: { n2: ['install php'] },
  }
  expect(listTopics({ ...FROM_EARLIER_VERSION, ...change }, t)).toEqual([
    ['units', ['php.service: nginx uses it']],
    ['effects', ['It restarts.']],
    ['standby', ['n2: install php']],
  ])
})
