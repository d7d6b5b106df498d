import { create } from '@bufbuild/protobuf'
import { Alert, Button, Modal, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import {
  type Contact,
  type Mail,
  MailSchema,
  type MailServer,
  Notifications,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { AuthorityInput } from './AuthorityInput'
import { MailServerFields } from './MailServerFields'
import { DEFAULT_PORTS, getDefaultSender } from './mailSettings'
import { SettingRow } from './SettingRow'
import { sendTest, TestResult } from './TestResult'
import { SETTINGS_KEY, useSave } from './useSave'

/** Show the mail server that the email contacts share. */
export function MailServerPanel({ server, contacts }: { server: MailServer; contacts: Contact[] }) {
  const { t } = useI18n()
  const [editing, setEditing] = useState(false)
  const { run, errorMessage } = useSave(SETTINGS_KEY)
  const mail = server.mail ?? create(MailSchema)
  const recipients = contacts.flatMap(({ way }) =>
    way.case === 'mail' && way.value.shared ? way.value.recipients : [],
  )
  const remove = () => run(() => rpc(Notifications.method.deleteMailServer, {}))
  return (
    <Panel title={t('notifications.mailServer')}>
      {errorMessage && <Alert color="red">{errorMessage}</Alert>}
      <ul>
        <SettingRow
          name={mail.server}
          onEdit={() => setEditing(true)}
          onRemove={recipients.length ? undefined : remove}
        >
          <div className="row wrap">
            <span className="name">
              {mail.server}:{mail.port || DEFAULT_PORTS[mail.security]}
            </span>
            <span className="quiet">
              {t(`notifications.security_${mail.security}`)} · {mail.sender}
            </span>
          </div>
        </SettingRow>
      </ul>
      <Modal
        opened={editing}
        onClose={() => setEditing(false)}
        closeButtonProps={{ 'aria-label': t('action.close') }}
        styles={{ title: { fontWeight: 650 } }}
        title={t('notifications.mailServer')}
        size="lg"
      >
        <MailServerForm
          initial={{ ...mail, recipients: recipients.slice(0, 1) }}
          initialAuthority={server.authority}
          onClose={() => setEditing(false)}
        />
      </Modal>
    </Panel>
  )
}

interface MailServerFormProps {
  /** The server, with the recipient of a test message. */
  initial: Mail
  initialAuthority: string
  onClose: () => void
}

function MailServerForm({ initial, initialAuthority, onClose }: MailServerFormProps) {
  const { t, language } = useI18n()
  const [draft, setDraft] = useState(initial)
  const [authority, setAuthority] = useState(initialAuthority)
  const { run, busy, errorMessage } = useSave(SETTINGS_KEY)
  const mail = { ...draft, sender: draft.sender || getDefaultSender(draft) }
  const test = useMutation({
    mutationFn: () =>
      sendTest({
        name: t('notifications.mailServer'),
        language,
        authority,
        way: { case: 'mail', value: mail },
      }),
  })
  const update = (changes: Partial<Mail>) => {
    setDraft({ ...draft, ...changes })
    test.reset()
  }
  return (
    <form
      className="stack"
      onSubmit={async (event) => {
        event.preventDefault()
        if (await run(() => rpc(Notifications.method.putMailServer, { mail, authority }))) onClose()
      }}
    >
      <p className="quiet small">{t('notifications.mailServerHint')}</p>
      <MailServerFields mail={draft} update={update} />
      <AuthorityInput value={authority} onChange={setAuthority} />
      <TextInput
        label={t('notifications.testRecipient')}
        value={draft.recipients[0] ?? ''}
        onChange={(event) => update({ recipients: [event.currentTarget.value] })}
      />
      {test.data && <TestResult result={test.data} />}
      {errorMessage && (
        <Alert color="red" role="alert">
          {errorMessage}
        </Alert>
      )}
      <div className="row apart">
        <Button
          variant="default"
          onClick={() => test.mutate()}
          loading={test.isPending}
          disabled={!draft.recipients[0]}
        >
          {t('notifications.testNow')}
        </Button>
        <Button type="submit" loading={busy}>
          {t('notifications.save')}
        </Button>
      </div>
    </form>
  )
}
