// Labels and descriptions of fields in the user's language. The English texts come from the schema.

import meanings from 'virtual:meanings'
import { useMemo } from 'react'
import { useI18n } from '../i18n/format'
import korean from '../i18n/schema.ko.json'
import { stripIndexes } from './context'

const KOREAN: {
  names: Record<string, string>
  choices: Record<string, string>
  meanings: Record<string, string>
} = korean

/** The English descriptions of switches, for which the schema's wording ("Absent means") does not fit. */
const SWITCH_DESCRIPTIONS: Record<string, string> = {
  'Group spec.failover.limit':
    'Off means that each node is tried once in ten minutes and that failovers are not counted.',
  'Group spec.failover.failback': 'Off means that the group stays on its current node.',
  'LoadBalancer spec.servers[].check': 'Off means that the check of the load balancer applies.',
}

const ACRONYMS = new Set(['cpu', 'http', 'ip', 'rtt', 'tcp', 'ttl', 'url'])

/** Matches choices that keep their external spelling, such as the schedulers of ipvsadm. */
const VERBATIM_CHOICE = /^[a-z]+$/

/** Convert a field name to a label: stopTimeout becomes "Stop timeout". */
export function humanize(name: string): string {
  if (ACRONYMS.has(name)) return name.toUpperCase()
  const words = name
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .replace(/(?<= )[A-Z](?=[a-z])/g, (letter) => letter.toLowerCase())
  return words.charAt(0).toUpperCase() + words.slice(1)
}

export function useFieldLabels() {
  const { language } = useI18n()
  return useMemo(() => {
    const isKorean = language === 'ko'
    return {
      getLabel: (field: string) => (isKorean && KOREAN.names[field]) || humanize(field),
      getChoiceLabel: (value: string) =>
        (isKorean && KOREAN.choices[value]) || (VERBATIM_CHOICE.test(value) ? value : humanize(value)),
      /** Return the description of a field, or an empty string if its label is sufficient. */
      getDescription(kind: string, path: string): string {
        const key = `${kind} ${stripIndexes(path)}`
        const text = meanings[key] ?? meanings[`${key}[]`] ?? ''
        const localized = (isKorean && KOREAN.meanings[text]) || SWITCH_DESCRIPTIONS[key] || text
        return localized.charAt(0).toUpperCase() + localized.slice(1)
      },
    }
  }, [language])
}
