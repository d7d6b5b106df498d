import eventTemplates from 'virtual:reasons'
import { translateEventTemplate } from './labels'

/** Return the kinds of events as the options of a list, each with the outline of its message. */
export function getReasonOptions(language: string) {
  return eventTemplates.map(([reason, text, term]) => ({
    value: reason,
    label: `${translateEventTemplate(reason, text, language)
      .replace(/: \{[^{}]+\}$/, '')
      .replace(/\{[^{}]+\}/g, '…')} (${term})`,
  }))
}
