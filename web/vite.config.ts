import { fileURLToPath } from 'node:url'
import react from '@vitejs/plugin-react'
import { defineConfig } from 'vitest/config'
import { compressed } from './plugins/compressed.ts'
import { labels } from './plugins/labels.ts'
import { license } from './plugins/license.ts'
import { meanings } from './plugins/meanings.ts'
import { preloadTranslations } from './plugins/preloadTranslations.ts'
import { reasons } from './plugins/reasons.ts'

const resolvePath = (path: string) => fileURLToPath(new URL(path, import.meta.url))

export default defineConfig({
  plugins: [
    react(),
    preloadTranslations(),
    compressed(),
    labels(resolvePath('../hasys/locale/ko.po')),
    meanings(resolvePath('../docs/reference/manifests.md')),
    reasons(resolvePath('../docs/reference/events.md')),
    license(
      resolvePath('node_modules/pretendard/dist/web/variable/pretendardvariable-dynamic-subset.css'),
      'assets/Pretendard-LICENSE.txt',
    ),
  ],
  base: './', // The manager fills in the path under which a reverse proxy serves the page.
  build: {
    outDir: resolvePath('../hasys/manager/page'),
    emptyOutDir: true,
    assetsInlineLimit: 0,
    rolldownOptions: {
      onLog: (level, log, write) => log.code !== 'MODULE_LEVEL_DIRECTIVE' && write(level, log),
    },
    target: ['chrome111', 'firefox114', 'safari16.4'],
    chunkSizeWarningLimit: 2000, // Allows for elkjs, which only the flow editor loads.
  },
  server: {
    // `npm run dev` serves the page with hot reloading and forwards API calls to a running manager.
    proxy: {
      '/api': { target: process.env.HASYS_MANAGER ?? 'https://localhost:7443', secure: false, ws: true },
    },
  },
  test: {
    include: ['tests/**/*.test.ts'],
    environment: 'node',
    isolate: false, // No test changes shared state, so modules load once instead of once for each file.
  },
})
