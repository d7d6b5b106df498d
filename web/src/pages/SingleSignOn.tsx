// By the company's own login: the browser goes there, and comes back with a code.
import { Alert, Button, Center, Loader } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useEffect } from 'react'
import { ROOT } from '../api/basePath'
import { ask } from '../api/client'
import { Door } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { SIGNED } from '../state/url'
import { useBecome } from '../state/visitor'

const KEPT = 'hasys-sign-on'

export function SignOn({ title }: { title: string }) {
  const { t, said } = useWords()
  const go = useMutation({
    mutationFn: () => ask(Door.method.signOn, { back: location.origin + SIGNED }),
    onSuccess: ({ url, state }) => {
      sessionStorage.setItem(KEPT, state)
      location.assign(url)
    },
  })
  return (
    <>
      {go.error && (
        <Alert color="red" role="alert">
          {said(go.error.message)}
        </Alert>
      )}
      <Button variant="default" size="md" loading={go.isPending} onClick={() => go.mutate()}>
        {t('door.signOn', { title })}
      </Button>
    </>
  )
}

let asked: ReturnType<typeof signed> | undefined

/** The code is worth one login: asked for once, however often the page is drawn. */
function signed() {
  const words = new URLSearchParams(location.search)
  const word = (name: string) => words.get(name) ?? ''
  const kept = sessionStorage.getItem(KEPT) ?? ''
  sessionStorage.removeItem(KEPT)
  return ask(Door.method.signed, {
    state: word('state'),
    kept,
    code: word('code'),
    error: word('error_description') || word('error'),
  })
}

export function SignedOn() {
  const { t, said } = useWords()
  const become = useBecome()
  const { mutate, error } = useMutation({
    mutationFn: () => {
      asked ??= signed()
      return asked
    },
    onSuccess: (visitor) => {
      history.replaceState(null, '', `${ROOT}/`)
      become(visitor)
    },
  })
  useEffect(() => mutate(), [mutate])
  return (
    <Center mih="100vh">
      {error ? (
        <div className="stack" style={{ alignItems: 'center', maxWidth: 480 }}>
          <Alert color="red" role="alert">
            {said(error.message)}
          </Alert>
          <Button component="a" href={`${ROOT}/`}>
            {t('door.login')}
          </Button>
        </div>
      ) : (
        <Loader role="img" aria-label={t('frame.loading')} />
      )}
    </Center>
  )
}
