import { gzipSync } from 'node:zlib'
import type { Plugin } from 'vite'

const MIN_SIZE = 2000

/**
 * Replace the larger text assets of the build with gzip files. The manager decompresses them for the few
 * clients that do not accept gzip.
 */
export function compressed(): Plugin {
  return {
    name: 'compressed',
    apply: 'build',
    enforce: 'post',
    generateBundle: {
      order: 'post',
      handler(_, bundle) {
        for (const [fileName, file] of Object.entries(bundle)) {
          const text = file.type === 'chunk' ? file.code : file.source
          if (!/^assets\/.*\.(js|css|svg)$/.test(fileName) || text.length <= MIN_SIZE) continue
          this.emitFile({ type: 'asset', fileName: `${fileName}.gz`, source: gzipSync(text, { level: 9 }) })
          delete bundle[fileName]
        }
      },
    },
  }
}
