// The pages for somebody who is not in yet: login, and a link that opens once.
import { Alert, Button, Paper, PasswordInput, TextInput, Title } from '@mantine/core'
import { type FormEvent, type ReactNode, useCallback, useEffect, useState } from 'react'
import { ROOT } from '../api/basePath'
import { ask, Refused } from '../api/client'
import { Mark } from '../components/Logo'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { Language, Theme } from '../layout/Preferences'
import { useBecome, useVisitor } from '../state/visitor'
import classes from './Login.module.css'
import { SignOn } from './SingleSignOn'

const SHORTEST = 8

export function Login() {
  const { t } = useWords()
  const { unused, signOn } = useVisitor()
  const become = useBecome()
  const [name, setName] = useState('')
  const [password, setPassword] = useState('')
  return (
    <Room
      heading={t('door.login')}
      act={async () => become(await ask(Door.method.login, { name, password }))}
      ready={name !== '' && password !== ''}
      button={t('door.login')}
      hint={unused ? t('door.unused') : t('door.forgotten')}
      other={signOn && !unused && <SignOn title={signOn} />}
    >
      <TextInput
        label={t('door.name')}
        value={name}
        onChange={(event) => setName(event.currentTarget.value)}
        autoComplete="username"
        autoCapitalize="none"
        autoFocus
      />
      <PasswordInput
        label={t('door.password')}
        value={password}
        onChange={(event) => setPassword(event.currentTarget.value)}
        autoComplete="current-password"
      />
    </Room>
  )
}

export function Enter() {
  const { t } = useWords()
  const { unused } = useVisitor()
  const become = useBecome()
  const [name, setName] = useState('')
  const [password, setPassword] = useState('')
  const [again, setAgain] = useState('')
  const token = location.hash.slice(1)
  const enter = useCallback(
    async (name: string, password: string) => {
      const visitor = await ask(Door.method.enter, { token, name, password })
      history.replaceState(null, '', `${ROOT}/`)
      become(visitor)
    },
    [token, become],
  )
  // The link of a demo opens without a password; others refuse that, and stay good.
  useEffect(() => {
    if (token) enter('', '').catch(() => {})
  }, [token, enter])
  return (
    <Room
      heading={t(unused ? 'door.welcome' : 'door.choose')}
      act={() => enter(unused ? name : '', password)}
      ready={token !== '' && password.length >= SHORTEST && password === again && (!unused || name !== '')}
      button={t('door.enter')}
      hint={token ? t(unused ? 'door.firstHint' : 'door.chooseHint') : t('door.noToken')}
    >
      {unused && (
        <TextInput
          label={t('door.name')}
          value={name}
          onChange={(event) => setName(event.currentTarget.value)}
          autoComplete="username"
          autoCapitalize="none"
          autoFocus
        />
      )}
      <PasswordInput
        label={t('door.newPassword')}
        description={t('door.rule', { count: SHORTEST })}
        value={password}
        onChange={(event) => setPassword(event.currentTarget.value)}
        autoComplete="new-password"
      />
      <PasswordInput
        label={t('door.repeat')}
        value={again}
        onChange={(event) => setAgain(event.currentTarget.value)}
        error={again && again !== password && !password.startsWith(again) ? t('door.differs') : undefined}
        autoComplete="new-password"
      />
    </Room>
  )
}

interface RoomProps {
  heading: string
  children: ReactNode
  button: string
  hint: string
  ready: boolean
  /** Another way in. */
  other?: ReactNode
  act: () => Promise<void>
}

function Room({ heading, children, button, hint, ready, other, act }: RoomProps) {
  const { said } = useWords()
  const [trouble, setTrouble] = useState('')
  const [busy, setBusy] = useState(false)
  const submit = async (event: FormEvent) => {
    event.preventDefault()
    setBusy(true)
    setTrouble('')
    try {
      await act()
    } catch (error) {
      setTrouble(error instanceof Refused ? error.message : String(error))
      setBusy(false)
    }
  }
  return (
    <main className={classes.room}>
      <div className={classes.choices}>
        <Language />
        <Theme />
      </div>
      <Paper component="form" className={classes.card} onSubmit={submit} withBorder>
        <div className="row">
          <Mark size={34} />
          <span className={classes.name}>hasys</span>
        </div>
        <Title order={1} size="h3">
          {heading}
        </Title>
        {trouble && (
          <Alert color="red" role="alert">
            {said(trouble)}
          </Alert>
        )}
        {children}
        <Button type="submit" size="md" loading={busy} disabled={!ready}>
          {button}
        </Button>
        {other}
        <p className="quiet small">{hint}</p>
      </Paper>
    </main>
  )
}
