// The descriptions of manifest fields. They come from the tables of docs/reference/manifests.md, which are
// generated from the schema's comments.
import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

const MODULE_ID = 'virtual:meanings'

/**
 * Parse the page into descriptions keyed like `VirtualIP spec.address`. A key that is only a kind describes
 * that kind.
 */
export function parseFieldDescriptions(page: string): Record<string, string> {
  const descriptions: Record<string, string> = {}
  for (const section of page.split(/^## /m).slice(1)) {
    const [kind = '', , summary = ''] = section.split('\n')
    if (summary && !summary.startsWith('|')) descriptions[kind] = summary
    for (const line of section.split('\n')) {
      const cells = line.replace(/ \|$/, '').split(' | ')
      const field = /^\| (?:\S+ \(JSON: )?`(spec\.[^`]+)`\)?$/.exec(cells[0] ?? '')?.[1]
      const text = cells.slice(4).join(' | ').trim()
      if (field && text) descriptions[`${kind} ${field}`] = text
    }
  }
  return descriptions
}

/** Provide the descriptions as `import meanings from 'virtual:meanings'`. */
export function meanings(file: string): Plugin {
  return {
    name: 'meanings',
    resolveId: (id) => (id === MODULE_ID ? `\0${MODULE_ID}` : undefined),
    load(id) {
      if (id !== `\0${MODULE_ID}`) return undefined
      this.addWatchFile(file)
      return `export default ${JSON.stringify(parseFieldDescriptions(readFileSync(file, 'utf8')))}`
    },
  }
}
