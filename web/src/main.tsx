import '@mantine/core/styles.css'
import 'pretendard/dist/web/variable/pretendardvariable-dynamic-subset.css'
import './style.css'
import { MantineProvider } from '@mantine/core'
import { type Query, QueryClient, QueryClientProvider } from '@tanstack/react-query'
import { lazy } from 'react'
import { createRoot } from 'react-dom/client'
import { Router } from 'wouter'
import { App } from './App'
import { BASE_PATH } from './api/basePath'
import { ApiError, readResponse, rpc } from './api/client'
import { getPreloadedVisitor, waitForFirstMessage } from './api/preload'
import { Deferred } from './components/Deferred'
import { Door } from './generated/hasys/manager/v1/manager_pb'
import { initI18n, onLanguageChange } from './i18n'
import { ErrorBoundary } from './layout/ErrorBoundary'
import { loadPage } from './pages'
import { initLiveStore } from './state/liveStore'
import { theme } from './theme'

const Toasts = lazy(() => import('./layout/Toasts'))

const queryClient = new QueryClient({
  defaultOptions: {
    queries: {
      refetchOnWindowFocus: false,
      // A rejected call would be rejected again, so retry only if the manager was unreachable.
      retry: (failureCount, error) =>
        failureCount < 2 && error instanceof ApiError && error.code === 'unreached',
    },
  },
})

onLanguageChange(async () => {
  const filters = { predicate: (query: Query) => !query.meta?.keepOnLanguageChange }
  await queryClient.cancelQueries(filters) // A pending response would still be in the previous language.
  await queryClient.invalidateQueries(filters)
})

/** Return the current visitor, or the error that occurred while fetching it. */
async function fetchVisitor() {
  const preloaded = getPreloadedVisitor()
  const visitor = preloaded ? readResponse(Door.method.look, preloaded) : rpc(Door.method.look, {})
  return visitor.catch((error: unknown) => (error instanceof Error ? error : new Error(String(error))))
}

// Wait for the first snapshot, because rendering the layout without it and again with it would take twice as
// long.
Promise.all([
  initI18n().then(fetchVisitor), // The request is already pending, but its error needs the UI texts.
  waitForFirstMessage(),
  loadPage(location.pathname.slice(BASE_PATH.length)),
]).then(([visitor, firstMessage]) => {
  if (firstMessage) initLiveStore(firstMessage)
  const container = document.getElementById('page')
  if (!container) throw new Error('index.html has no element "page"')
  createRoot(container).render(
    <MantineProvider theme={theme} defaultColorScheme="auto">
      <Deferred>
        <Toasts />
      </Deferred>
      <QueryClientProvider client={queryClient}>
        <Router base={BASE_PATH}>
          <ErrorBoundary>
            <App initial={visitor} />
          </ErrorBoundary>
        </Router>
      </QueryClientProvider>
    </MantineProvider>,
  )
})
