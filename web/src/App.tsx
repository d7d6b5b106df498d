import { Button, Center, Loader, useMantineColorScheme } from '@mantine/core'
import { lazy, Suspense, useCallback, useEffect, useMemo, useRef, useState } from 'react'
import { BASE_PATH } from './api/basePath'
import { ApiError, onLoggedOut, onReauthenticationRequired, rpc, setToken } from './api/client'
import { Door, type Visitor } from './generated/hasys/manager/v1/manager_pb'
import { setLanguage } from './i18n'
import { useI18n } from './i18n/format'
import { AppLayout } from './layout/AppLayout'
import { startLiveUpdates } from './state/liveStore'
import { SSO_CALLBACK_PATH } from './state/url'
import { VisitorContext } from './state/visitor'

const SetPassword = lazy(() => import('./pages/Login').then(({ SetPassword }) => ({ default: SetPassword })))
const Login = lazy(() => import('./pages/Login').then(({ Login }) => ({ default: Login })))
const ConfirmIdentity = lazy(() => import('./layout/ConfirmIdentity'))
const RequiredSetup = lazy(() => import('./pages/account/RequiredSetup'))
const SingleSignOnCallback = lazy(() =>
  import('./pages/SingleSignOn').then(({ SingleSignOnCallback }) => ({
    default: SingleSignOnCallback,
  })),
)

/** The channel to the other tabs of this browser. A login or logout in one tab applies to all of them. */
const tabChannel = new BroadcastChannel('hasys-visitor')

/**
 * Render the login pages for anonymous users and the application for logged-in users. `initial` is the
 * current visitor, or the error that occurred while fetching it.
 */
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
  /** Requests for the visitor are numbered, so that a late response to an earlier request is ignored. */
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
  // biome-ignore lint/correctness/useExhaustiveDependencies: setColorScheme has a new identity on each render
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
    // Another tab may have logged in before this one started listening.
    if (!userName.current) refreshVisitor()
    onLoggedOut(async () => {
      const previousName = userName.current
      await refreshVisitor()
      return !!previousName && previousName === userName.current
    })
  }, [refreshVisitor])

  const name = visitor?.mustSetUpSecondFactor ? '' : visitor?.name
  const version = visitor?.version
  // biome-ignore lint/correctness/useExhaustiveDependencies: a change of streamCount reopens a stream that has ended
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
          <>
            {name ? <AppLayout managerUpgraded={managerUpgraded} /> : <RequiredSetup />}
            <IdentityPrompt key={context.visitor.name} />
          </>
        ) : (
          <Login />
        )}
      </Suspense>
    </VisitorContext.Provider>
  )
}

/** Show the password dialog while a call waits for it. A logout cancels that call. */
function IdentityPrompt() {
  const [prompt, setPrompt] = useState<{ onDone: (confirmed: boolean) => void }>()
  useEffect(() => {
    let onDone = (_confirmed: boolean) => {}
    onReauthenticationRequired(
      () =>
        new Promise((resolve) => {
          onDone = (confirmed) => {
            setPrompt(undefined)
            resolve(confirmed)
          }
          setPrompt({ onDone })
        }),
    )
    return () => {
      onReauthenticationRequired(async () => false)
      onDone(false)
    }
  }, [])
  return <Suspense>{prompt && <ConfirmIdentity onDone={prompt.onDone} />}</Suspense>
}

function StartupScreen({ errorMessage, onRetry }: { errorMessage: string; onRetry: () => void }) {
  const { t } = useI18n()
  return (
    <Center mih="100vh" role="status">
      {errorMessage ? (
        <div className="stack" style={{ alignItems: 'center' }}>
          <p>{errorMessage}</p>
          <Button onClick={onRetry}>{t('layout.retry')}</Button>
        </div>
      ) : (
        <Loader role="img" aria-label={t('layout.loading')} />
      )}
    </Center>
  )
}
