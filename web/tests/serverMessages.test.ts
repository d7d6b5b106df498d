import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { parseCatalog } from '../plugins/korean'
import { MessageCatalog } from '../src/i18n/serverMessages'

const smallCatalog = new MessageCatalog({
  Lost: '응답 없음',
  '{group} goes to {node}: {cause}': '{group} 그룹이 {node} 노드로 갑니다: {cause}',
  'node {node} lost': '{node} 노드 응답 없음',
})

test('a template is filled with names, and its cause is translated too', () => {
  expect(smallCatalog.translate('web goes to n2: node n1 lost')).toBe(
    'web 그룹이 n2 노드로 갑니다: n1 노드 응답 없음',
  )
})

test('a composite message is translated part by part', () => {
  expect(smallCatalog.translate('n2: Lost, no answer')).toBe('n2: 응답 없음, no answer')
})

test('program output is not translated', () => {
  expect(smallCatalog.translate('exit status 1: Lost')).toBe('exit status 1: Lost')
})

test('the catalog of the command line can be parsed', () => {
  const texts = parseCatalog(readFileSync('../hasys/locale/ko.po', 'utf8'))
  expect(Object.keys(texts).length).toBeGreaterThan(1000)
  expect(texts.Running).toBe('실행 중')
})

test('a user acting through a manager matches the actor placeholder', () => {
  const catalog = new MessageCatalog({ 'stop by {actor}': '{actor} 중지' })
  expect(catalog.translate('stop by kim via seoul')).toBe('kim via seoul 중지')
})
