import { Button, Center, Loader, useMantineColorScheme } from '@mantine/core'
import { lazy, Suspense, useCallback, useEffect, useMemo, useRef, useState } from 'react'
import { BASE_PATH } from './api/basePath'
import { ApiError, onLoggedOut, rpc, setToken } from './api/client'
import { Door, type Visitor } from './generated/hasys/manager/v1/manager_pb'
import { setLanguage } from './i18n'
import { useI18n } from './i18n/format'
import { AppLayout } from './layout/AppLayout'
import { startLiveUpdates } from './state/liveStore'
import { SSO_CALLBACK_PATH } from './state/url'
import { VisitorContext } from './state/visitor'

const SetPassword = lazy(() => import('./pages/Login').then(({ SetPassword }) => ({ default: SetPassword })))
const Login = lazy(() => import('./pages/Login').then(({ Login }) => ({ default: Login })))
const SingleSignOnCallback = lazy(() =>
  import('./pages/SingleSignOn').then(({ SingleSignOnCallback }) => ({
    default: SingleSignOnCallback,
  })),
)

/** Other tabs of this browser: who logs in or out in one of them does so in all. */
const tabChannel = new BroadcastChannel('hasys-visitor')

/** The door for strangers, the frame with its pages for the others. `first`: who looks, or why nobody knows. */
export function App({ initial }: { initial: Visitor | Error }) {
  const [visitor, setVisitor] = useState(() => {
    if (initial instanceof Error) return undefined
    setToken(initial.token)
    return initial
  })
  const [errorMessage, setErrorMessage] = useState(initial instanceof Error ? initial.message : '')
  const [managerUpgraded, setManagerUpgraded] = useState(false)
  const [streamCount, setStreamCount] = useState(0)
  const userName = useRef(visitor?.name)
  /** Looks are counted as they are asked: the answer to an earlier one says nothing new. */
  const lastRequested = useRef(0)
  const lastApplied = useRef(0)
  const { setColorScheme } = useMantineColorScheme()
  const { language, theme } = visitor?.preferences ?? {}

  const applyVisitor = useCallback((next: Visitor, sequence: number) => {
    if (sequence < lastApplied.current) return
    lastApplied.current = sequence
    setToken(next.token)
    userName.current = next.name
    setVisitor(next)
    setErrorMessage('')
  }, [])
  const updateVisitor = useCallback(
    (next: Visitor) => {
      applyVisitor(next, ++lastRequested.current)
      tabChannel.postMessage('')
    },
    [applyVisitor],
  )
  useEffect(() => {
    if (language === 'ko' || language === 'en') setLanguage(language)
  }, [language])
  // biome-ignore lint/correctness/useExhaustiveDependencies: setColorScheme is another one each time
  useEffect(() => {
    if (theme === 'light' || theme === 'dark') setColorScheme(theme)
  }, [theme])
  const refreshVisitor = useCallback(() => {
    const sequence = ++lastRequested.current
    return rpc(Door.method.look, {}).then(
      (next) => applyVisitor(next, sequence),
      (error: unknown) => setErrorMessage(error instanceof ApiError ? error.message : String(error)),
    )
  }, [applyVisitor])
  useEffect(() => {
    tabChannel.onmessage = refreshVisitor
    if (!userName.current) refreshVisitor() // another tab may have logged in before this one listened
    onLoggedOut(async () => {
      const previousName = userName.current
      await refreshVisitor()
      return !!previousName && previousName === userName.current
    })
  }, [refreshVisitor])

  const name = visitor?.name
  const version = visitor?.version
  // biome-ignore lint/correctness/useExhaustiveDependencies: a stream that has ended is followed by another one
  useEffect(() => {
    if (!name) return
    const checkVersion = () =>
      rpc(Door.method.look, {}).then(
        (current) => setManagerUpgraded(current.version !== version),
        () => {},
      )
    return startLiveUpdates(
      () => refreshVisitor().then(() => setStreamCount((count) => count + 1)),
      checkVersion,
    )
  }, [name, version, refreshVisitor, streamCount])

  const context = useMemo(() => visitor && { visitor, updateVisitor }, [visitor, updateVisitor])
  if (!context) return <StartupScreen errorMessage={errorMessage} onRetry={refreshVisitor} />
  return (
    <VisitorContext.Provider value={context}>
      <Suspense>
        {location.pathname === `${BASE_PATH}/enter` ? (
          <SetPassword />
        ) : location.pathname === SSO_CALLBACK_PATH ? (
          <SingleSignOnCallback />
        ) : context.visitor.name ? (
          <AppLayout managerUpgraded={managerUpgraded} />
        ) : (
          <Login />
        )}
      </Suspense>
    </VisitorContext.Provider>
  )
}

function StartupScreen({ errorMessage, onRetry }: { errorMessage: string; onRetry: () => void }) {
  const { t, localize } = useI18n()
  return (
    <Center mih="100vh" role="status">
      {errorMessage ? (
        <div className="stack" style={{ alignItems: 'center' }}>
          <p>{localize(errorMessage)}</p>
          <Button onClick={onRetry}>{t('layout.retry')}</Button>
        </div>
      ) : (
        <Loader role="img" aria-label={t('layout.loading')} />
      )}
    </Center>
  )
}
