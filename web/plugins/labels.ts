// The Korean labels and event templates, from the catalog that the command line also uses. Messages are not
// bundled, because the manager translates them.
import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

const MODULE_ID = 'virtual:labels'
const EVENT_CONTEXT = /^event\.([A-Z]\w*)$/

export interface Translations {
  /** The translation of each label, by its exact English text. */
  labels: Record<string, string>
  /** The translated message template of each event reason. */
  eventTemplates: Record<string, string>
}

/** Parse one entry of a gettext catalog into its fields, such as `msgid`. */
function parseEntry(entry: string): Record<string, string> {
  const fields: Record<string, string> = {}
  let name = ''
  for (const [, keyword, literal = '""'] of entry.matchAll(/^(?:(msg\w+) )?(".*")$/gm)) {
    name = keyword ?? name
    fields[name] = (fields[name] ?? '') + JSON.parse(literal)
  }
  return fields
}

/** Extract the labels, which have no context, and the event templates. Fuzzy entries are skipped. */
export function parseCatalog(text: string): Translations {
  const result: Translations = { labels: {}, eventTemplates: {} }
  for (const entry of text.split(/\n{2,}/)) {
    const { msgctxt, msgid, msgstr } = parseEntry(entry)
    if (!msgid || !msgstr || /^#,.*\bfuzzy\b/m.test(entry)) continue
    const reason = EVENT_CONTEXT.exec(msgctxt ?? '')?.[1]
    if (reason) result.eventTemplates[reason] = msgstr
    else if (!msgctxt) result.labels[msgid] = msgstr
  }
  return result
}

/** Provide the translations as `import translations from 'virtual:labels'`. */
export function labels(file: string): Plugin {
  return {
    name: 'labels',
    resolveId: (id) => (id === MODULE_ID ? `\0${MODULE_ID}` : undefined),
    load(id) {
      if (id !== `\0${MODULE_ID}`) return undefined
      this.addWatchFile(file)
      return `export default ${JSON.stringify(parseCatalog(readFileSync(file, 'utf8')))}`
    },
  }
}
