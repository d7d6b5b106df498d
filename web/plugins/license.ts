import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

/** Puts the licence at the head of a font's style sheet beside the font. */
export function licence(sheet: string, name: string): Plugin {
  return {
    name: 'licence',
    apply: 'build',
    generateBundle() {
      const found = /^\/\*([\s\S]*?)\*\//.exec(readFileSync(sheet, 'utf8'))
      if (!found?.[1]) throw new Error(`${sheet} does not begin with its licence`)
      this.emitFile({ type: 'asset', fileName: name, source: found[1].trim() })
    },
  }
}
