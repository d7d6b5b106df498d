import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import topics from '../src/state/helpTopics.json'

test('every page has a help topic', () => {
  const routes = readFileSync('src/pages/index.ts', 'utf8')
    .split(/\bpath: '/)
    .slice(1)
  const withoutTopic = routes.filter((route) => !((/\bhelp: '(\w+)'/.exec(route)?.[1] ?? '') in topics))
  expect(routes.length).toBeGreaterThan(10)
  expect(withoutTopic.map((route) => route.split("'")[0])).toEqual([])
})

test('the Korean help of every topic is a Korean page', () => {
  expect(Object.values(topics).filter((topic) => !topic.ko.startsWith('ko/'))).toEqual([])
})
