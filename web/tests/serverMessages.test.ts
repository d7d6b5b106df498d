import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { readCatalogue } from '../plugins/korean'
import { Catalogue } from '../src/i18n/serverMessages'

const small = new Catalogue({
  Lost: '응답 없음',
  '{group} goes to {node}: {cause}': '{group} 그룹이 {node} 노드로 갑니다: {cause}',
  'node {node} lost': '{node} 노드 응답 없음',
})

test('a template is filled with the names, and its cause is translated too', () => {
  expect(small.said('web goes to n2: node n1 lost')).toBe('web 그룹이 n2 노드로 갑니다: n1 노드 응답 없음')
})

test('a text that was put together is translated part by part', () => {
  expect(small.said('n2: Lost, no answer')).toBe('n2: 응답 없음, no answer')
})

test('what a program printed stays as it is', () => {
  expect(small.said('exit status 1: Lost')).toBe('exit status 1: Lost')
})

test('the catalogue of the command line can be read', () => {
  const texts = readCatalogue(readFileSync('../hasys/cli/ko.po', 'utf8'))
  expect(Object.keys(texts).length).toBeGreaterThan(1000)
  expect(texts.Running).toBe('실행 중')
})

test('a person for whom a manager asked is a name like any other', () => {
  const catalogue = new Catalogue({ 'stop by {actor}': '{actor} 중지' })
  expect(catalogue.said('stop by kim via seoul')).toBe('kim via seoul 중지')
})
