// Single sign-on: the browser is redirected to the identity provider and returns with an authorization code.
import { Alert, Button, Center, Loader } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useEffect } from 'react'
import { BASE_PATH } from '../api/basePath'
import { rpc } from '../api/client'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { CONFIRMATION_CHANNEL, SSO_CALLBACK_PATH } from '../state/url'
import { useUpdateVisitor } from '../state/visitor'

const STATE_STORAGE_KEY = 'hasys-sign-on'
const CONFIRM_STORAGE_KEY = 'hasys-sign-on-confirm'

/** Go to the identity provider, to log in or to confirm the identity of the current user. */
async function redirectToProvider(confirm: boolean) {
  const { url, state } = await rpc(Door.method.signOn, { back: location.origin + SSO_CALLBACK_PATH, confirm })
  sessionStorage.setItem(STATE_STORAGE_KEY, state)
  sessionStorage.setItem(CONFIRM_STORAGE_KEY, String(confirm))
  location.assign(url)
}

export function SingleSignOnButton({ title }: { title: string }) {
  const { t } = useI18n()
  const redirect = useMutation({ mutationFn: () => redirectToProvider(false) })
  return (
    <>
      {redirect.error && (
        <Alert color="red" role="alert">
          {redirect.error.message}
        </Alert>
      )}
      <Button variant="default" size="md" loading={redirect.isPending} onClick={() => redirect.mutate()}>
        {t('login.signOn', { title })}
      </Button>
    </>
  )
}

let pendingLogin: ReturnType<typeof exchangeCode> | undefined

/**
 * Exchange the authorization code for a session. The code is valid only once, so the caller shares one call
 * across all renders.
 */
function exchangeCode(confirm: boolean) {
  const params = new URLSearchParams(location.search)
  const getParam = (name: string) => params.get(name) ?? ''
  const storedState = sessionStorage.getItem(STATE_STORAGE_KEY) ?? ''
  sessionStorage.removeItem(STATE_STORAGE_KEY)
  return rpc(Door.method.signed, {
    state: getParam('state'),
    kept: storedState,
    code: getParam('code'),
    error: getParam('error_description') || getParam('error'),
    confirm,
  })
}

export function SingleSignOnCallback() {
  const { t } = useI18n()
  const updateVisitor = useUpdateVisitor()
  const startsConfirmation = new URLSearchParams(location.search).has('confirm')
  const confirm = startsConfirmation || sessionStorage.getItem(CONFIRM_STORAGE_KEY) === 'true'
  const { mutate, error } = useMutation({
    mutationFn: async () => {
      if (startsConfirmation) return redirectToProvider(true)
      pendingLogin ??= exchangeCode(confirm)
      const visitor = await pendingLogin
      if (confirm) {
        new BroadcastChannel(CONFIRMATION_CHANNEL).postMessage('')
        window.close()
      }
      history.replaceState(null, '', `${BASE_PATH}/`)
      updateVisitor(visitor)
    },
  })
  useEffect(() => mutate(), [mutate])
  return (
    <Center mih="100vh">
      {error ? (
        <div className="stack" style={{ alignItems: 'center', maxWidth: 480 }}>
          <Alert color="red" role="alert">
            {error.message}
          </Alert>
          {confirm ? (
            <Button onClick={() => window.close()}>{t('action.close')}</Button>
          ) : (
            <Button component="a" href={`${BASE_PATH}/`}>
              {t('login.login')}
            </Button>
          )}
        </div>
      ) : (
        <Loader role="img" aria-label={t('layout.loading')} />
      )}
    </Center>
  )
}
