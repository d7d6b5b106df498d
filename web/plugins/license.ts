import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

/** Puts the licence at the head of a font's style sheet beside the font. */
export function license(stylesheet: string, name: string): Plugin {
  return {
    name: 'licence',
    apply: 'build',
    generateBundle() {
      const match = /^\/\*([\s\S]*?)\*\//.exec(readFileSync(stylesheet, 'utf8'))
      if (!match?.[1]) throw new Error(`${stylesheet} does not begin with its licence`)
      this.emitFile({ type: 'asset', fileName: name, source: match[1].trim() })
    },
  }
}
