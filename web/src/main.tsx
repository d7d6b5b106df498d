import '@mantine/core/styles.css'
import 'pretendard/dist/web/variable/pretendardvariable-dynamic-subset.css'
import './style.css'
import { MantineProvider } from '@mantine/core'
import { QueryClient, QueryClientProvider } from '@tanstack/react-query'
import { lazy } from 'react'
import { createRoot } from 'react-dom/client'
import { Router } from 'wouter'
import { App } from './App'
import { ROOT } from './api/basePath'
import { answered, ask, Refused } from './api/client'
import { firstPicture, firstVisitor } from './api/preload'
import { Later } from './components/Deferred'
import { Door } from './generated/hasys/manager/v1/manager_pb'
import { begin } from './i18n'
import { Guard } from './layout/ErrorBoundary'
import { loadPage } from './pages'
import { beginWith } from './state/liveStore'
import { theme } from './theme'

const Toasts = lazy(() => import('./layout/Toasts'))

const queries = new QueryClient({
  defaultOptions: {
    queries: {
      refetchOnWindowFocus: false,
      // A refusal stays one; only silence is worth another try.
      retry: (times, error) => times < 2 && error instanceof Refused && error.code === 'unreached',
    },
  },
})

/** Who looks at the page, or why that is not known. */
async function look() {
  const under = firstVisitor()
  const visitor = under ? answered(Door.method.look, under) : ask(Door.method.look, {})
  return visitor.catch((error: unknown) => (error instanceof Error ? error : new Error(String(error))))
}

// The frame is drawn with the picture in it: twice would take twice as long.
Promise.all([look(), firstPicture(), begin(), loadPage(location.pathname.slice(ROOT.length))]).then(
  ([visitor, picture]) => {
    if (picture) beginWith(picture)
    const place = document.getElementById('page')
    if (!place) throw new Error('index.html has no element "page"')
    createRoot(place).render(
      <MantineProvider theme={theme} defaultColorScheme="auto">
        <Later>
          <Toasts />
        </Later>
        <QueryClientProvider client={queries}>
          <Router base={ROOT}>
            <Guard>
              <App first={visitor} />
            </Guard>
          </Router>
        </QueryClientProvider>
      </MantineProvider>,
    )
  },
)
