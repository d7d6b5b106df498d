import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'

type Texts = Record<string, string>

function texts(language: string): Texts {
  const made: Texts = {}
  for (const file of readdirSync(`src/i18n/${language}`)) {
    const read: Texts = JSON.parse(readFileSync(`src/i18n/${language}/${file}`, 'utf8'))
    for (const [key, text] of Object.entries(read)) made[`${file.replace('.json', '')}.${key}`] = text
  }
  return made
}

const en = texts('en')
const ko = texts('ko')
const places = (text: string) => [...text.matchAll(/\{\{\w+\}\}/g)].map(([place]) => place).sort()

test('each text is there in both languages', () => {
  // Korean has one form for every number.
  const expected = Object.keys(en).filter((key) => !key.endsWith('_one'))
  expect(Object.keys(ko).sort()).toEqual(expected.sort())
})

test('a translation fills in the same names and numbers', () => {
  for (const [key, text] of Object.entries(ko)) expect(places(text), key).toEqual(places(en[key] ?? ''))
})

test('each text that the code names is there', () => {
  const missing: string[] = []
  for (const file of readdirSync('src', { recursive: true, encoding: 'utf8' })) {
    if (!/\.tsx?$/.test(file)) continue
    for (const [, key = ''] of readFileSync(`src/${file}`, 'utf8').matchAll(/\bt\(\s*'([\w.]+)'/g)) {
      if (!(key in en) && !(`${key}_other` in en)) missing.push(`${file}: ${key}`)
    }
  }
  expect(missing).toEqual([])
})
