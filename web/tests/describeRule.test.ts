import { readFileSync } from 'node:fs'
import { create } from '@bufbuild/protobuf'
import { expect, test } from 'vitest'
import { ContactSchema, RuleSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { describeRule } from '../src/pages/notifications/describeRule'

const contacts = [
  create(ContactSchema, { id: 'a', name: 'Night shift' }),
  create(ContactSchema, { id: 'b', name: 'Kim' }),
]

function makeTranslate(language: string) {
  const texts = JSON.parse(readFileSync(`src/i18n/${language}/notifications.json`, 'utf8'))
  return (key: string, values: Record<string, unknown> = {}): string =>
    texts[key.replace('notifications.', '')].replace(
      /\{\{(\w+)\}\}/g,
      (_: string, name: string) => values[name],
    )
}

const describeInLanguage = (rule: Parameters<typeof create<typeof RuleSchema>>[1], language = 'en') =>
  describeRule(create(RuleSchema, rule), contacts, (id) => `cluster ${id}`, makeTranslate(language))

test('a rule is described in one sentence', () => {
  expect(describeInLanguage({ contacts: ['a', 'b'], grade: 'Critical' })).toBe(
    'Night shift, Kim: critical events, all groups and nodes, at any time',
  )
  const hours = { begin: '09:00', end: '18:00', days: [1, 5] }
  const narrow = { contacts: ['b'], grade: 'Warning', groups: ['web'], clusters: ['c1'], hours }
  expect(describeInLanguage(narrow)).toBe(
    'Kim: warning and critical events, groups web of cluster c1, Mon, Fri 09:00–18:00',
  )
  expect(describeInLanguage(narrow, 'ko')).toBe(
    'Kim: 경고 및 심각 이벤트, cluster c1의 web 그룹, 월, 금 09:00–18:00',
  )
})

test('a business group is named without the key of its label', () => {
  const labels = ['hasys.business-group=paint']
  expect(describeInLanguage({ contacts: ['a'], grade: 'Normal', labels })).toBe(
    'Night shift: all events, groups paint, at any time',
  )
})
