// The pages for users who are not logged in: the login form and the target of a one-time link.
import { Alert, Button, Paper, PasswordInput, TextInput, Title } from '@mantine/core'
import { type FormEvent, type ReactNode, useCallback, useEffect, useState } from 'react'
import { BASE_PATH } from '../api/basePath'
import { ApiError, hasCode, rpc } from '../api/client'
import { CodeInput } from '../components/CodeInput'
import { Logo } from '../components/Logo'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { LanguageToggle, ThemeToggle } from '../layout/Preferences'
import { ProtectionNotice } from '../layout/ProtectionNotice'
import { usePasswordRule } from '../state/passwordRule'
import { useUpdateVisitor, useVisitor } from '../state/visitor'
import classes from './Login.module.css'
import { SingleSignOnButton } from './SingleSignOn'

export function Login() {
  const { t } = useI18n()
  const { unused: hasNoAccounts, signOn } = useVisitor()
  const updateVisitor = useUpdateVisitor()
  const [name, setName] = useState('')
  const [password, setPassword] = useState('')
  return (
    <AuthForm
      heading={t('login.login')}
      onSubmit={async (code) => updateVisitor(await rpc(Door.method.login, { name, password, code }))}
      ready={name !== '' && password !== ''}
      submitLabel={t('login.login')}
      hint={hasNoAccounts ? t('login.noAccounts') : t('login.forgotten')}
      alternative={signOn && !hasNoAccounts && <SingleSignOnButton title={signOn} />}
    >
      <TextInput
        label={t('login.name')}
        value={name}
        onChange={(event) => setName(event.currentTarget.value)}
        autoComplete="username"
        autoCapitalize="none"
        autoFocus
      />
      <PasswordInput
        label={t('login.password')}
        value={password}
        onChange={(event) => setPassword(event.currentTarget.value)}
        autoComplete="current-password"
      />
    </AuthForm>
  )
}

export function SetPassword() {
  const rule = usePasswordRule()
  const { t } = useI18n()
  const { unused: hasNoAccounts } = useVisitor()
  const updateVisitor = useUpdateVisitor()
  const [name, setName] = useState('')
  const [password, setPassword] = useState('')
  const [repeated, setRepeated] = useState('')
  const token = location.hash.slice(1)
  const redeemLink = useCallback(
    async (name: string, password: string, code = '') => {
      const visitor = await rpc(Door.method.enter, { token, name, password, code })
      history.replaceState(null, '', `${BASE_PATH}/`)
      updateVisitor(visitor)
    },
    [token, updateVisitor],
  )
  // The link of a demo needs no password. Other links reject this attempt and remain valid.
  useEffect(() => {
    if (token) redeemLink('', '').catch(() => {})
  }, [token, redeemLink])
  return (
    <AuthForm
      heading={t(hasNoAccounts ? 'login.welcome' : 'login.choose')}
      onSubmit={(code) => redeemLink(hasNoAccounts ? name : '', password, code)}
      ready={
        token !== '' &&
        password.length >= rule.minLength &&
        password === repeated &&
        (!hasNoAccounts || name !== '')
      }
      submitLabel={t('login.enter')}
      hint={token ? t(hasNoAccounts ? 'login.firstHint' : 'login.chooseHint') : t('login.noToken')}
    >
      {hasNoAccounts && (
        <TextInput
          label={t('login.name')}
          value={name}
          onChange={(event) => setName(event.currentTarget.value)}
          autoComplete="username"
          autoCapitalize="none"
          autoFocus
        />
      )}
      <PasswordInput
        label={t('login.newPassword')}
        description={rule.description}
        value={password}
        onChange={(event) => setPassword(event.currentTarget.value)}
        autoComplete="new-password"
      />
      <PasswordInput
        label={t('login.repeat')}
        value={repeated}
        onChange={(event) => setRepeated(event.currentTarget.value)}
        error={
          repeated && repeated !== password && !password.startsWith(repeated)
            ? t('login.mismatch')
            : undefined
        }
        autoComplete="new-password"
      />
    </AuthForm>
  )
}

interface AuthFormProps {
  heading: string
  children: ReactNode
  submitLabel: string
  hint: string
  ready: boolean
  /** An alternative login method. */
  alternative?: ReactNode
  /** `code` is empty until the manager has asked for the second factor. */
  onSubmit: (code: string) => Promise<void>
}

function AuthForm({ heading, children, submitLabel, hint, ready, alternative, onSubmit }: AuthFormProps) {
  const { t } = useI18n()
  /** Undefined until the manager asks for the second factor. */
  const [code, setCode] = useState<string>()
  const [errorMessage, setErrorMessage] = useState('')
  const [busy, setBusy] = useState(false)
  const submit = async (event: FormEvent) => {
    event.preventDefault()
    setBusy(true)
    setErrorMessage('')
    try {
      await onSubmit(code ?? '')
    } catch (error) {
      if (hasCode(error, 'second-factor') && code === undefined) setCode('')
      else setErrorMessage(error instanceof ApiError ? error.message : String(error))
      setBusy(false)
    }
  }
  return (
    <main className={classes.room}>
      <div className={classes.choices}>
        <LanguageToggle />
        <ThemeToggle />
      </div>
      <Paper component="form" className={classes.card} onSubmit={submit} withBorder>
        <div className="row">
          <Logo size={34} />
          <span className={classes.name}>hasys</span>
        </div>
        <Title order={1} size="h3">
          {heading}
        </Title>
        <ProtectionNotice />
        {errorMessage && (
          <Alert color="red" role="alert">
            {errorMessage}
          </Alert>
        )}
        {children}
        {code !== undefined && <CodeInput value={code} onChange={setCode} autoFocus />}
        <Button type="submit" size="md" loading={busy} disabled={!ready}>
          {submitLabel}
        </Button>
        {alternative}
        <p className="quiet small">{code === undefined ? hint : t('secondFactor.lost')}</p>
      </Paper>
    </main>
  )
}
