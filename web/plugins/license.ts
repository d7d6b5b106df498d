import { readFileSync } from 'node:fs'
import type { Plugin } from 'vite'

/** Extract the license from the top of a font's stylesheet and emit it next to the font. */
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
