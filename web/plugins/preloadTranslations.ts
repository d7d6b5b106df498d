// Lists the translation chunks in index.html, so that first.js can load the user's language in parallel with
// the application.
import type { Plugin } from 'vite'

const FILES = { en: ['/src/i18n/en.ts'], ko: ['/src/i18n/ko.ts', '\0virtual:labels'] }

export function preloadTranslations(): Plugin {
  return {
    name: 'words',
    apply: 'build',
    transformIndexHtml: {
      order: 'post',
      handler(_, { bundle = {} }) {
        const chunks = Object.values(bundle).filter((file) => file.type === 'chunk')
        return Object.entries(FILES).map(([language, suffixes]) => {
          const files = suffixes.map(
            (suffix) => chunks.find((chunk) => chunk.facadeModuleId?.endsWith(suffix))?.fileName,
          )
          if (files.includes(undefined))
            throw new Error(`the words of ${language} are in no file of their own`)
          const content = files.map((file) => `/${file}`).join(' ')
          return { tag: 'meta', attrs: { name: `words-${language}`, content }, injectTo: 'head-prepend' }
        })
      },
    },
  }
}
