import { Button, Center, Loader, useMantineColorScheme } from '@mantine/core'
import { lazy, Suspense, useCallback, useEffect, useMemo, useRef, useState } from 'react'
import { ROOT } from './api/basePath'
import { ask, onLoggedOut, Refused, useToken as takeToken } from './api/client'
import { Door, type Visitor } from './generated/hasys/manager/v1/manager_pb'
import { speak } from './i18n'
import { useWords } from './i18n/format'
import { Frame } from './layout/AppLayout'
import { follow } from './state/liveStore'
import { SIGNED } from './state/url'
import { VisitorContext } from './state/visitor'

const Enter = lazy(() => import('./pages/Login').then(({ Enter }) => ({ default: Enter })))
const Login = lazy(() => import('./pages/Login').then(({ Login }) => ({ default: Login })))
const SignedOn = lazy(() => import('./pages/SingleSignOn').then(({ SignedOn }) => ({ default: SignedOn })))

/** Other tabs of this browser: who logs in or out in one of them does so in all. */
const tabs = new BroadcastChannel('hasys-visitor')

/** The door for strangers, the frame with its pages for the others. `first`: who looks, or why nobody knows. */
export function App({ first }: { first: Visitor | Error }) {
  const [visitor, setVisitor] = useState(() => {
    if (first instanceof Error) return undefined
    takeToken(first.token)
    return first
  })
  const [trouble, setTrouble] = useState(first instanceof Error ? first.message : '')
  const [newer, setNewer] = useState(false)
  const [streams, setStreams] = useState(0)
  const who = useRef(visitor?.name)
  /** Looks are counted as they are asked: the answer to an earlier one says nothing new. */
  const asked = useRef(0)
  const known = useRef(0)
  const { setColorScheme } = useMantineColorScheme()
  const { language, theme } = visitor?.preferences ?? {}

  const seen = useCallback((one: Visitor, turn: number) => {
    if (turn < known.current) return
    known.current = turn
    takeToken(one.token)
    who.current = one.name
    setVisitor(one)
    setTrouble('')
  }, [])
  const become = useCallback(
    (one: Visitor) => {
      seen(one, ++asked.current)
      tabs.postMessage('')
    },
    [seen],
  )
  useEffect(() => {
    if (language === 'ko' || language === 'en') speak(language)
  }, [language])
  // biome-ignore lint/correctness/useExhaustiveDependencies: setColorScheme is another one each time
  useEffect(() => {
    if (theme === 'light' || theme === 'dark') setColorScheme(theme)
  }, [theme])
  const look = useCallback(() => {
    const turn = ++asked.current
    return ask(Door.method.look, {}).then(
      (one) => seen(one, turn),
      (error: unknown) => setTrouble(error instanceof Refused ? error.message : String(error)),
    )
  }, [seen])
  useEffect(() => {
    tabs.onmessage = look
    if (!who.current) look() // another tab may have logged in before this one listened
    onLoggedOut(async () => {
      const before = who.current
      await look()
      return !!before && before === who.current
    })
  }, [look])

  const name = visitor?.name
  const version = visitor?.version
  // biome-ignore lint/correctness/useExhaustiveDependencies: a stream that has ended is followed by another one
  useEffect(() => {
    if (!name) return
    const compare = () =>
      ask(Door.method.look, {}).then(
        (now) => setNewer(now.version !== version),
        () => {},
      )
    return follow(() => look().then(() => setStreams((before) => before + 1)), compare)
  }, [name, version, look, streams])

  const context = useMemo(() => visitor && { visitor, become }, [visitor, become])
  if (!context) return <Opening trouble={trouble} again={look} />
  return (
    <VisitorContext.Provider value={context}>
      <Suspense>
        {location.pathname === `${ROOT}/enter` ? (
          <Enter />
        ) : location.pathname === SIGNED ? (
          <SignedOn />
        ) : context.visitor.name ? (
          <Frame newer={newer} />
        ) : (
          <Login />
        )}
      </Suspense>
    </VisitorContext.Provider>
  )
}

function Opening({ trouble, again }: { trouble: string; again: () => void }) {
  const { t, said } = useWords()
  return (
    <Center mih="100vh" role="status">
      {trouble ? (
        <div className="stack" style={{ alignItems: 'center' }}>
          <p>{said(trouble)}</p>
          <Button onClick={again}>{t('frame.again')}</Button>
        </div>
      ) : (
        <Loader role="img" aria-label={t('frame.loading')} />
      )}
    </Center>
  )
}
