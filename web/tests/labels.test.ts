import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { parseCatalog } from '../plugins/labels'
import { loadKoreanLabels, translateEventTemplate, translateLabel } from '../src/i18n/labels'

const CATALOG = `
msgid ""
msgstr "Language: ko\\n"

msgid "Lost"
msgstr "응답 없음"

#, fuzzy
msgid "Ready"
msgstr "정상"

msgctxt "event.NodeLost"
msgid "node {node} lost"
msgstr ""
"{node} 노드 "
"응답 없음"

msgctxt "login.required"
msgid "log in first"
msgstr "먼저 로그인하십시오"
`

test('only labels and event templates are bundled', () => {
  expect(parseCatalog(CATALOG)).toEqual({
    labels: { Lost: '응답 없음' },
    eventTemplates: { NodeLost: '{node} 노드 응답 없음' },
  })
})

test('a label is translated only if it matches exactly', () => {
  loadKoreanLabels(parseCatalog(CATALOG))
  expect(translateLabel('Lost', 'ko')).toBe('응답 없음')
  expect(translateLabel('Lost', 'en')).toBe('Lost')
  for (const text of ['n2: Lost', 'constructor', '']) expect(translateLabel(text, 'ko')).toBe(text)
})

test('an event template is found by its reason', () => {
  loadKoreanLabels(parseCatalog(CATALOG))
  expect(translateEventTemplate('NodeLost', 'lost', 'ko')).toBe('{node} 노드 응답 없음')
  expect(translateEventTemplate('NodeLost', 'lost', 'en')).toBe('lost')
  expect(translateEventTemplate('NodeReady', 'ready', 'ko')).toBe('ready')
})

test('the catalog of the command line can be parsed', () => {
  expect(parseCatalog(readFileSync('../hasys/locale/ko.po', 'utf8')).labels.Running).toBe('실행 중')
})

test('replica states have the usual English terms', () => {
  expect(['InStep', 'Writing', 'Broken'].map((state) => translateLabel(state, 'en'))).toEqual([
    'In sync',
    'Primary',
    'Broken',
  ])
})
