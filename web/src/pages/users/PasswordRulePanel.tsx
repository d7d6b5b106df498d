import { Alert, Button, Checkbox, NumberInput } from '@mantine/core'
import { type FormEvent, useState } from 'react'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import { People } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { MIN_PASSWORD_LENGTH, PASSWORD_RULE_KEY, usePasswordRule } from '../../state/passwordRule'
import { useSave } from '../notifications/useSave'
import { AUDIT_LOG_KEY } from './queryKeys'

const CLASSES = ['letter', 'uppercase', 'lowercase', 'digit', 'symbol']

export function PasswordRulePanel() {
  const { t } = useI18n()
  const stored = usePasswordRule()
  const [changes, setChanges] = useState<{ minLength?: number | string; required?: string[] }>()
  const { run, busy, errorMessage } = useSave(PASSWORD_RULE_KEY, AUDIT_LOG_KEY)
  const { minLength, required } = { ...stored, ...changes }
  const save = async (event: FormEvent) => {
    event.preventDefault()
    if (await run(() => rpc(People.method.setPasswordRule, { minLength: Number(minLength), required })))
      setChanges(undefined)
  }
  return (
    <Panel title={t('passwordRule.title')}>
      <form className="stack" onSubmit={save}>
        <p className="quiet small">{t('passwordRule.hint')}</p>
        <NumberInput
          label={t('passwordRule.minLength')}
          w={160}
          min={MIN_PASSWORD_LENGTH}
          max={64}
          allowDecimal={false}
          value={minLength}
          onChange={(value) => setChanges({ ...changes, minLength: value })}
        />
        <Checkbox.Group
          label={t('passwordRule.required')}
          value={required}
          onChange={(value) => setChanges({ ...changes, required: value })}
        >
          <div className="row wrap" style={{ gap: '8px 24px', marginTop: 8 }}>
            {CLASSES.map((name) => (
              <Checkbox key={name} value={name} label={t(`passwordRule.${name}`)} />
            ))}
          </div>
        </Checkbox.Group>
        {errorMessage && <Alert color="red">{errorMessage}</Alert>}
        {changes && (
          <div>
            <Button type="submit" loading={busy}>
              {t('notifications.save')}
            </Button>
          </div>
        )}
      </form>
    </Panel>
  )
}
