import { fileURLToPath } from 'node:url'
import react from '@vitejs/plugin-react'
import { defineConfig } from 'vitest/config'
import { compressed } from './plugins/compressed.ts'
import { korean } from './plugins/korean.ts'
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
    korean(resolvePath('../hasys/cli/ko.po')),
    meanings(resolvePath('../docs/reference/manifests.md')),
    reasons(resolvePath('../docs/reference/events.md')),
    license(
      resolvePath('node_modules/pretendard/dist/web/variable/pretendardvariable-dynamic-subset.css'),
      'assets/Pretendard-LICENSE.txt',
    ),
  ],
  base: './', // the manager fills in the path below which a reverse proxy shows the page
  build: {
    outDir: resolvePath('../hasys/manager/page'),
    emptyOutDir: true,
    assetsInlineLimit: 0,
    rolldownOptions: {
      onLog: (level, log, write) => log.code !== 'MODULE_LEVEL_DIRECTIVE' && write(level, log),
    },
    target: ['chrome111', 'firefox114', 'safari16.4'],
    chunkSizeWarningLimit: 2000, // elkjs, which the drawing of flows alone loads
  },
  server: {
    // npm run dev -- shows the page of a manager that runs here, with each change of the code at once
    proxy: {
      '/api': { target: process.env.HASYS_MANAGER ?? 'https://localhost:7443', secure: false, ws: true },
    },
  },
  test: {
    include: ['tests/**/*.test.ts'],
    environment: 'node',
    isolate: false, // none changes what another one reads: each module is read once, not once in each file
  },
})
