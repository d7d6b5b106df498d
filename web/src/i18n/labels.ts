// Translation of labels, such as states, phases and roles. The API has them in English in every language,
// because the page compares them. Messages need no translation here: the manager sends them in the page's
// language.

/** The labels of the API that are not the usual English terms. */
const ENGLISH_LABELS = new Map([
  ['InStep', 'In sync'],
  ['Writing', 'Primary'],
  ['Following', 'Replicating'],
  ['NotReady', 'Not ready'],
])

let koreanLabels = new Map<string, string>()
let koreanEventTemplates = new Map<string, string>()

export function loadKoreanLabels(translations: typeof import('virtual:labels').default) {
  koreanLabels = new Map(Object.entries(translations.labels))
  koreanEventTemplates = new Map(Object.entries(translations.eventTemplates))
}

/** Look a label up by its exact text. An unknown label stays in English. */
export function translateLabel(label: string, language: string): string {
  return (language === 'ko' && koreanLabels.get(label)) || ENGLISH_LABELS.get(label) || label
}

/** Return the message template of an event reason in `language`, or else the English `template`. */
export function translateEventTemplate(reason: string, template: string, language: string): string {
  return (language === 'ko' && koreanEventTemplates.get(reason)) || template
}
