// The words of the page. One file per page and language: texts/en/overview.json is "overview.…".
import i18next from 'i18next'
import { initReactI18next } from 'react-i18next'
import { learnKorean } from './serverMessages'

export const LANGUAGES = ['ko', 'en'] as const
export type Language = (typeof LANGUAGES)[number]
const KEPT = 'hasys-language'

const files = { en: () => import('./en'), ko: () => import('./ko') }

async function load(language: Language): Promise<void> {
  if (i18next.hasResourceBundle(language, 'translation')) return
  const [own, korean] = await Promise.all([
    files[language](),
    language === 'ko' ? import('virtual:korean') : undefined,
  ])
  const parts = Object.entries(own.default).map(([path, texts]) => [path.slice(5, -5), texts])
  i18next.addResourceBundle(language, 'translation', Object.fromEntries(parts))
  if (korean) learnKorean(korean.default)
}

/** The language that was chosen in this browser, or that it speaks: public/first.js has found out. */
export function preferred(): Language {
  return document.documentElement.lang === 'ko' ? 'ko' : 'en'
}

export async function speak(language: Language): Promise<void> {
  await load(language)
  localStorage.setItem(KEPT, language)
  document.documentElement.lang = language
  await i18next.changeLanguage(language)
}

export async function begin(): Promise<void> {
  await i18next.use(initReactI18next).init({
    resources: {},
    fallbackLng: false,
    interpolation: { escapeValue: false }, // React does it
    returnNull: false,
  })
  await speak(preferred())
}
