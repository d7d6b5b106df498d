// The dialog that asks for the password again before a sensitive call. `rpc` opens it.
import { Alert, Anchor, Button, Modal, PasswordInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useEffect, useState } from 'react'
import { rpc } from '../api/client'
import { CodeInput } from '../components/CodeInput'
import { Own } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { CONFIRMATION_CHANNEL, SSO_CONFIRMATION_URL } from '../state/url'
import { useVisitor } from '../state/visitor'

/** Above every other dialog, menu and toast. */
const Z_INDEX = 1100
/** Every open dialog closes on Escape, unless the focused element has this attribute. */
const OWNS_ESCAPE = { 'data-mantine-stop-propagation': true }

export default function ConfirmIdentity({ onDone }: { onDone: (confirmed: boolean) => void }) {
  const { t } = useI18n()
  const { name, oidc, secondFactor } = useVisitor()
  const [usesCode, setUsesCode] = useState(false)
  const [input, setInput] = useState('')
  const confirm = useMutation({
    mutationFn: () => rpc(Own.method.confirm, usesCode ? { code: input } : { password: input }),
    onSuccess: () => onDone(true),
    onError: () => setInput(''),
  })
  // The dialog is unmounted while it is open, so Mantine does not return the focus.
  const [previousFocus] = useState(document.activeElement)
  useEffect(() => () => (previousFocus as HTMLElement | null)?.focus(), [previousFocus])
  useEffect(() => {
    const channel = new BroadcastChannel(CONFIRMATION_CHANNEL)
    channel.onmessage = () => onDone(true)
    return () => channel.close()
  }, [onDone])
  return (
    <Modal
      opened
      onClose={() => onDone(false)}
      onKeyDown={(event) => event.key === 'Escape' && onDone(false)}
      title={t('confirm.title')}
      zIndex={Z_INDEX}
      centered
      styles={{ title: { fontWeight: 650 } }}
      withCloseButton={false}
      attributes={{ header: { role: 'presentation' }, content: OWNS_ESCAPE }}
    >
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault()
          if (oidc) window.open(SSO_CONFIRMATION_URL, '_blank', 'popup,width=560,height=720')
          else confirm.mutate()
        }}
      >
        <p className="quiet">{t(oidc ? 'confirm.whySignOn' : 'confirm.why')}</p>
        {/* A password manager selects the entry by this field. */}
        <input hidden readOnly autoComplete="username" value={name} />
        {usesCode && <CodeInput value={input} onChange={setInput} autoFocus {...OWNS_ESCAPE} />}
        {!oidc && !usesCode && (
          <PasswordInput
            label={t('login.password')}
            value={input}
            onChange={(event) => setInput(event.currentTarget.value)}
            autoComplete="current-password"
            data-autofocus
            {...OWNS_ESCAPE}
          />
        )}
        {secondFactor && !oidc && (
          <Anchor
            component="button"
            type="button"
            size="sm"
            style={{ alignSelf: 'flex-start' }}
            onClick={() => {
              setUsesCode(!usesCode)
              setInput('')
              confirm.reset()
            }}
            {...OWNS_ESCAPE}
          >
            {t(usesCode ? 'confirm.usePassword' : 'confirm.useCode')}
          </Anchor>
        )}
        {confirm.error && (
          <Alert color="red" role="alert">
            {confirm.error.message}
          </Alert>
        )}
        <div className="row" style={{ justifyContent: 'flex-end' }}>
          <Button variant="default" onClick={() => onDone(false)} {...OWNS_ESCAPE}>
            {t('action.no')}
          </Button>
          <Button type="submit" loading={confirm.isPending} disabled={!oidc && !input} {...OWNS_ESCAPE}>
            {t('confirm.confirm')}
          </Button>
        </div>
      </form>
    </Modal>
  )
}
