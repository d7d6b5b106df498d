// Server messages are in English. Their Korean translations come from the catalog that the command line also
// uses.
import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

const MODULE_ID = 'virtual:korean'

/** Parse a gettext catalog. Plural forms are not supported. */
export function parseCatalog(text: string): Record<string, string> {
  const translations: Record<string, string> = {}
  let id = ''
  let translation = ''
  let target: 'id' | 'translation' | undefined
  const flush = () => {
    if (id && translation) translations[id] = translation
    id = translation = ''
  }
  for (const line of text.split('\n')) {
    const match = /^(msgid |msgstr )?(".*")$/.exec(line)
    if (!match) continue
    if (match[1] === 'msgid ') {
      flush()
      target = 'id'
    } else if (match[1] === 'msgstr ') target = 'translation'
    const part: string = JSON.parse(match[2] ?? '""')
    if (target === 'id') id += part
    else translation += part
  }
  flush()
  return translations
}

/** Provide the catalog as `import texts from 'virtual:korean'`. */
export function korean(file: string): Plugin {
  return {
    name: 'korean',
    resolveId: (id) => (id === MODULE_ID ? `\0${MODULE_ID}` : undefined),
    load(id) {
      if (id !== `\0${MODULE_ID}`) return undefined
      this.addWatchFile(file)
      return `export default JSON.parse(${JSON.stringify(JSON.stringify(parseCatalog(readFileSync(file, 'utf8'))))})`
    },
  }
}
