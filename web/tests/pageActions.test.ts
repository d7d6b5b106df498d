import { readFileSync } from 'node:fs'
import i18next from 'i18next'
import { expect, test } from 'vitest'
import { nameActions } from '../src/i18n/pageActions'

const read = (language: string, name: string) =>
  JSON.parse(readFileSync(`src/i18n/${language}/${name}.json`, 'utf8'))
const bundle = (language: string) => ({
  translation: { action: read(language, 'action'), advice: read(language, 'advice') },
})
await i18next.init({
  resources: { en: bundle('en'), ko: bundle('ko') },
  interpolation: { escapeValue: false },
})

test.each([
  [
    'en',
    "failed; run 'hasys retry' or 'hasys switchover'",
    'failed; use “Retry failed steps” or “Switch over”',
  ],
  ['en', "run 'hasys switchover web --to n2', or repair it", 'use “Switch over”, or repair it'],
  ['en', "run 'hasys maintenance off web'", "run 'hasys maintenance off web'"],
  [
    'ko',
    'hasys maintenance off web --failover-only 명령을 실행하십시오',
    '‘자동 절체 재개’ 기능을 사용하십시오',
  ],
  ['en', "run 'hasys site confirm'", "run 'hasys site confirm'"],
  [
    'ko',
    '끈 다음 hasys fence-confirm n1 명령을 실행하십시오',
    '끈 다음 ‘전원 꺼짐 확인’ 기능을 사용하십시오',
  ],
  [
    'ko',
    'hasys resume 또는 hasys switchover 명령으로 옮기십시오',
    '‘자동 절체 재개’ 또는 ‘수동 절체’ 기능으로 옮기십시오',
  ],
])('a message in %s names the action of the page: %s', async (language, text, expected) => {
  await i18next.changeLanguage(language)
  expect(nameActions(text)).toBe(expected)
})
