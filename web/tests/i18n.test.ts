import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'

type Texts = Record<string, string>

function loadTexts(language: string): Texts {
  const result: Texts = {}
  for (const file of readdirSync(`src/i18n/${language}`)) {
    const entries: Texts = JSON.parse(readFileSync(`src/i18n/${language}/${file}`, 'utf8'))
    for (const [key, text] of Object.entries(entries)) result[`${file.replace('.json', '')}.${key}`] = text
  }
  return result
}

const en = loadTexts('en')
const ko = loadTexts('ko')
const getPlaceholders = (text: string) =>
  [...text.matchAll(/\{\{\w+\}\}/g)].map(([placeholder]) => placeholder).sort()

test('every text exists in both languages', () => {
  // Korean has no separate singular form.
  const expected = Object.keys(en).filter((key) => !key.endsWith('_one'))
  expect(Object.keys(ko).sort()).toEqual(expected.sort())
})

test('a translation has the same placeholders as the English text', () => {
  for (const [key, text] of Object.entries(ko))
    expect(getPlaceholders(text), key).toEqual(getPlaceholders(en[key] ?? ''))
})

test('every text key in the code exists', () => {
  const missing: string[] = []
  for (const file of readdirSync('src', { recursive: true, encoding: 'utf8' })) {
    if (!/\.tsx?$/.test(file)) continue
    for (const [, key = ''] of readFileSync(`src/${file}`, 'utf8').matchAll(/\bt\(\s*'([\w.]+)'/g)) {
      if (!(key in en) && !(`${key}_other` in en)) missing.push(`${file}: ${key}`)
    }
  }
  expect(missing).toEqual([])
})

test('the description of undrain mentions that groups with failback move back', () => {
  expect(en['action.undrainDescription']).toContain('failback')
  expect(ko['action.undrainDescription']).toContain('자동 복귀')
})
