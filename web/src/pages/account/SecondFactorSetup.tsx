// The steps that connect an authenticator app: scan the key, enter a code, and save the recovery codes.
import { Alert, Button, CopyButton } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { CodeInput } from '../../components/CodeInput'
import { SecondFactor, type SecondFactorKey } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useVisitor } from '../../state/visitor'
import classes from './SecondFactorSetup.module.css'

export function beginSetup(): Promise<SecondFactorKey> {
  return rpc(SecondFactor.method.begin, { host: location.hostname })
}

export function SecondFactorSetup({ secret, onDone }: { secret: SecondFactorKey; onDone: () => void }) {
  const { t } = useI18n()
  const [code, setCode] = useState('')
  const enable = useMutation({ mutationFn: () => rpc(SecondFactor.method.enable, { code }) })
  if (enable.data) return <RecoveryCodeList codes={enable.data.recoveryCodes} onDone={onDone} />
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        enable.mutate()
      }}
    >
      {secret.qrCode && (
        <>
          <p>{t('secondFactor.scan')}</p>
          <img className={classes.qrCode} src={secret.qrCode} alt={t('secondFactor.qrCode')} />
        </>
      )}
      <div>
        <p className="quiet small">{t('secondFactor.typeKey')}</p>
        <a className={classes.key} href={secret.uri}>
          {secret.key.match(/.{4}/g)?.join(' ')}
        </a>
      </div>
      <CodeInput value={code} onChange={setCode} description={t('secondFactor.firstCode')} />
      {enable.error && (
        <Alert color="red" role="alert">
          {enable.error.message}
        </Alert>
      )}
      <Button type="submit" loading={enable.isPending} disabled={!code}>
        {t('secondFactor.turnOn')}
      </Button>
    </form>
  )
}

/** Show recovery codes. The manager stores only their digests, so it cannot show them again. */
export function RecoveryCodeList({ codes, onDone }: { codes: string[]; onDone: () => void }) {
  const { t } = useI18n()
  const { name } = useVisitor()
  const text = `hasys: ${name} (${location.hostname})\n${codes.join('\n')}\n`
  return (
    <div className="stack">
      <p>{t('secondFactor.saveCodes')}</p>
      <ul className={classes.codes} aria-label={t('secondFactor.recoveryCodes')}>
        {codes.map((code) => (
          <li key={code}>{code}</li>
        ))}
      </ul>
      <div className="row wrap apart">
        <div className="row">
          <CopyButton value={text}>
            {({ copied, copy }) => (
              <Button variant="default" onClick={copy}>
                {t(copied ? 'secondFactor.copied' : 'secondFactor.copy')}
              </Button>
            )}
          </CopyButton>
          <Button
            variant="default"
            component="a"
            download="hasys-recovery-codes.txt"
            href={`data:text/plain;charset=utf-8,${encodeURIComponent(text)}`}
          >
            {t('secondFactor.download')}
          </Button>
        </div>
        <Button onClick={onDone}>{t('secondFactor.saved')}</Button>
      </div>
    </div>
  )
}
