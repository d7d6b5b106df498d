// Names and meanings of fields, in the language of the reader. English comes from the schema.

import meanings from 'virtual:meanings'
import { useMemo } from 'react'
import { useWords } from '../i18n/format'
import korean from '../i18n/schema.ko.json'
import { general } from './context'

const KOREAN: {
  names: Record<string, string>
  choices: Record<string, string>
  meanings: Record<string, string>
} = korean

const SHORT = new Set(['cpu', 'http', 'ip', 'rtt', 'tcp', 'ttl', 'url'])

/** Choices that are called so elsewhere, like the schedulers of ipvsadm. */
const PLAIN = /^[a-z]+$/

/** stopTimeout -> Stop timeout */
export function spaced(name: string): string {
  if (SHORT.has(name)) return name.toUpperCase()
  const words = name
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .replace(/(?<= )[A-Z](?=[a-z])/g, (letter) => letter.toLowerCase())
  return words.charAt(0).toUpperCase() + words.slice(1)
}

export function useNames() {
  const { language } = useWords()
  return useMemo(() => {
    const ko = language === 'ko'
    return {
      name: (field: string) => (ko && KOREAN.names[field]) || spaced(field),
      choice: (value: string) => (ko && KOREAN.choices[value]) || (PLAIN.test(value) ? value : spaced(value)),
      /** Empty: the name says it all. */
      meaning(kind: string, path: string): string {
        const text = meanings[`${kind} ${general(path)}`] ?? meanings[`${kind} ${general(path)}[]`] ?? ''
        const said = (ko && KOREAN.meanings[text]) || text
        return said.charAt(0).toUpperCase() + said.slice(1)
      },
    }
  }, [language])
}
