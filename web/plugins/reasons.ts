// All event reasons with their message templates, from the table in docs/reference/events.md.
import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

const MODULE_ID = 'virtual:reasons'

export function parseReasons(page: string): [reason: string, text: string][] {
  return [...page.matchAll(/^\| (\w+) \| \w+ \| `([^`]+)` \|/gm)].map(([, reason = '', text = '']) => [
    reason,
    text,
  ])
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
