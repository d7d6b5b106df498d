// Single sign-on: the browser is redirected to the identity provider and returns with an authorization code.
import { Alert, Button, Center, Loader } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useEffect } from 'react'
import { BASE_PATH } from '../api/basePath'
import { rpc } from '../api/client'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { SSO_CALLBACK_PATH } from '../state/url'
import { useUpdateVisitor } from '../state/visitor'

const STATE_STORAGE_KEY = 'hasys-sign-on'

export function SingleSignOnButton({ title }: { title: string }) {
  const { t } = useI18n()
  const redirect = useMutation({
    mutationFn: () => rpc(Door.method.signOn, { back: location.origin + SSO_CALLBACK_PATH }),
    onSuccess: ({ url, state }) => {
      sessionStorage.setItem(STATE_STORAGE_KEY, state)
      location.assign(url)
    },
  })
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
function exchangeCode() {
  const params = new URLSearchParams(location.search)
  const getParam = (name: string) => params.get(name) ?? ''
  const storedState = sessionStorage.getItem(STATE_STORAGE_KEY) ?? ''
  sessionStorage.removeItem(STATE_STORAGE_KEY)
  return rpc(Door.method.signed, {
    state: getParam('state'),
    kept: storedState,
    code: getParam('code'),
    error: getParam('error_description') || getParam('error'),
  })
}

export function SingleSignOnCallback() {
  const { t } = useI18n()
  const updateVisitor = useUpdateVisitor()
  const { mutate, error } = useMutation({
    mutationFn: () => {
      pendingLogin ??= exchangeCode()
      return pendingLogin
    },
    onSuccess: (visitor) => {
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
          <Button component="a" href={`${BASE_PATH}/`}>
            {t('login.login')}
          </Button>
        </div>
      ) : (
        <Loader role="img" aria-label={t('layout.loading')} />
      )}
    </Center>
  )
}
