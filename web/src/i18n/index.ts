// The UI texts. There is one file for each page and language: i18n/en/overview.json holds the keys
// "overview.…".
import i18next from 'i18next'
import { initReactI18next } from 'react-i18next'
import { loadKoreanLabels } from './labels'

export const LANGUAGES = ['ko', 'en'] as const
export type Language = (typeof LANGUAGES)[number]
const LANGUAGE_STORAGE_KEY = 'hasys-language'

const loaders = { en: () => import('./en'), ko: () => import('./ko') }

async function loadLanguage(language: Language): Promise<void> {
  if (i18next.hasResourceBundle(language, 'translation')) return
  const [uiTexts, korean] = await Promise.all([
    loaders[language](),
    language === 'ko' ? import('virtual:labels') : undefined,
  ])
  const namespaces = Object.entries(uiTexts.default).map(([path, texts]) => [path.slice(5, -5), texts])
  i18next.addResourceBundle(language, 'translation', Object.fromEntries(namespaces))
  if (korean) loadKoreanLabels(korean.default)
}

/**
 * Return the language selected in this browser, or else the browser's default. public/first.js has already
 * determined it.
 */
export function getPreferredLanguage(): Language {
  return document.documentElement.lang === 'ko' ? 'ko' : 'en'
}

export async function setLanguage(language: Language): Promise<void> {
  await loadLanguage(language)
  localStorage.setItem(LANGUAGE_STORAGE_KEY, language)
  document.documentElement.lang = language
  await i18next.changeLanguage(language)
}

/**
 * Call `listener` whenever the page switches to another language, and return a function that unsubscribes.
 * The manager translates its messages, so data that was received earlier must be requested again.
 */
export function onLanguageChange(listener: () => void): () => void {
  let language = getPreferredLanguage()
  const handleChange = () => {
    if (language === getPreferredLanguage()) return
    language = getPreferredLanguage()
    listener()
  }
  i18next.on('languageChanged', handleChange)
  return () => i18next.off('languageChanged', handleChange)
}

export async function initI18n(): Promise<void> {
  await i18next.use(initReactI18next).init({
    resources: {},
    fallbackLng: false,
    interpolation: { escapeValue: false }, // React escapes values.
    returnNull: false,
  })
  await setLanguage(getPreferredLanguage())
}
