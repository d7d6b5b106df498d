// All event reasons with their message templates, from the table in docs/reference/events.md.
import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

const MODULE_ID = 'virtual:reasons'

/** Return the name of each reason in the API, its template, and the term that users read. */
export function parseReasons(page: string): [reason: string, text: string, term: string][] {
  const rows = page.matchAll(/^\| (\w+)(?: \(JSON: (\w+)\))? \| \w+ \| `([^`]+)` \|/gm)
  return [...rows].map(([, term = '', reason = term, text = '']) => [reason, text, term])
}

/** Provide the reasons as `import reasons from 'virtual:reasons'`. */
export function reasons(file: string): Plugin {
  return {
    name: 'reasons',
    resolveId: (id) => (id === MODULE_ID ? `\0${MODULE_ID}` : undefined),
    load(id) {
      if (id !== `\0${MODULE_ID}`) return undefined
      this.addWatchFile(file)
      return `export default ${JSON.stringify(parseReasons(readFileSync(file, 'utf8')))}`
    },
  }
}
