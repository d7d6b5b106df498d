import { create } from '@bufbuild/protobuf'
import { Alert, Button, Checkbox, Select, SimpleGrid, TextInput } from '@mantine/core'
import { type FormEvent, useState } from 'react'
import { rpc } from '../../api/client'
import {
  type Contact,
  ContactSchema,
  type MailServer,
  Notifications,
  type TestResponse,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { AuthorityInput } from './AuthorityInput'
import { ChannelFields } from './ChannelFields'
import { getAddress, getDefaultSender } from './mailSettings'
import { sendTest, TestResult } from './TestResult'
import { SETTINGS_KEY, useSave } from './useSave'

const ZONES = Intl.supportedValuesOf('timeZone')
const LANGUAGES = [
  { value: 'ko', label: '한국어' },
  { value: 'en', label: 'English' },
]

const MAX_NAME_LENGTH = 64

function getDefaultName({ way }: Contact): string {
  return way.case === 'mail' ? getAddress(way.value.recipients[0]).slice(0, MAX_NAME_LENGTH) : ''
}

/** Fill in the optional fields of an email contact with the values that the form shows as placeholders. */
function withDefaults(contact: Contact): Contact {
  if (contact.way.case !== 'mail') return contact
  const mail = contact.way.value
  return {
    ...contact,
    name: contact.name || getDefaultName(contact) || '?', // The manager then reports the invalid address.
    way: { case: 'mail', value: { ...mail, sender: mail.sender || getDefaultSender(mail) } },
  }
}

interface ContactFormProps {
  initial: Contact
  mailServer: MailServer | undefined
  onClose: () => void
}

/**
 * Edit a contact. The test uses the current form values, so that a contact can be tested before it is saved.
 */
export function ContactForm({ initial, mailServer, onClose }: ContactFormProps) {
  const { t } = useI18n()
  const [contact, setContact] = useState<Contact>({ ...initial, trouble: '' }) // The error may be translated.
  const [testResult, setTestResult] = useState<TestResponse>()
  const [testing, setTesting] = useState(false)
  const { run, busy, errorMessage } = useSave(SETTINGS_KEY)
  const update = (change: Partial<Contact>) => {
    setContact(create(ContactSchema, { ...contact, ...change }))
    setTestResult(undefined)
  }
  const save = async (event: FormEvent) => {
    event.preventDefault()
    const completed = withDefaults(contact)
    const { way, authority } = completed
    if (way.case === 'mail' && !way.value.shared && !contact.id && !mailServer) {
      // The server of the first email contact becomes the shared one.
      if (!(await run(() => rpc(Notifications.method.putMailServer, { mail: way.value, authority })))) return
      completed.way = { case: 'mail', value: { ...way.value, shared: true } }
      update({ way: completed.way })
    }
    if (await run(() => rpc(Notifications.method.putContact, completed))) onClose()
  }
  const test = async () => {
    setTesting(true)
    setTestResult(await sendTest(withDefaults(contact)))
    setTesting(false)
  }
  const channel = contact.way.case
  const isForHumans = channel !== 'heartbeat' && channel !== 'syslog' && channel !== 'trap'
  const usesSharedServer = contact.way.case === 'mail' && contact.way.value.shared
  const nameInput = (
    <TextInput
      label={t('notifications.name')}
      placeholder={getDefaultName(contact) || t('notifications.nameHint')}
      value={contact.name}
      onChange={(event) => update({ name: event.currentTarget.value })}
      required={channel !== 'mail'}
      data-autofocus={channel !== 'mail' || undefined}
    />
  )
  return (
    <form onSubmit={save} className="stack">
      {channel !== 'mail' && nameInput}
      <ChannelFields
        channel={contact.way}
        mailServer={mailServer}
        isNew={!contact.id}
        onChange={(changed) => update({ way: changed })}
      />
      {isForHumans && (
        <SimpleGrid cols={{ base: 1, xs: 2 }}>
          <Select
            label={t('notifications.language')}
            data={LANGUAGES}
            value={contact.language}
            onChange={(language) => language && update({ language })}
            allowDeselect={false}
          />
          <Select
            label={t('notifications.zone')}
            data={[...new Set(['UTC', ...ZONES, contact.timeZone || 'UTC'])]}
            value={contact.timeZone || 'UTC'}
            onChange={(timeZone) => update({ timeZone: timeZone ?? '' })}
            searchable
          />
        </SimpleGrid>
      )}
      {channel !== 'trap' && channel !== 'service' && channel !== 'command' && !usesSharedServer && (
        <AuthorityInput value={contact.authority} onChange={(authority) => update({ authority })} />
      )}
      <details open={!!initial.id}>
        <summary className="small">{t('notifications.moreOptions')}</summary>
        <div className="stack" style={{ marginTop: 8 }}>
          {channel === 'mail' && nameInput}
          {isForHumans && (
            <>
              <TextInput
                label={t('notifications.daily')}
                description={t('notifications.dailyHint')}
                type="time"
                value={contact.daily}
                onChange={(event) => update({ daily: event.currentTarget.value })}
              />
              <TextInput
                label={t('notifications.page')}
                description={t('notifications.pageHint')}
                value={contact.page}
                onChange={(event) => update({ page: event.currentTarget.value })}
              />
            </>
          )}
          <Checkbox
            label={t('notifications.switchedOff')}
            checked={contact.off}
            onChange={(event) => update({ off: event.currentTarget.checked })}
          />
        </div>
      </details>
      {!contact.id && isForHumans && channel !== 'webhook' && (
        <p className="quiet small">{t('notifications.defaultRule')}</p>
      )}
      {testResult && <TestResult result={testResult} />}
      {errorMessage && (
        <Alert color="red" role="alert">
          {errorMessage}
        </Alert>
      )}
      <div className="row apart">
        <Button variant="default" onClick={test} loading={testing}>
          {t('notifications.testNow')}
        </Button>
        <Button type="submit" loading={busy}>
          {t('notifications.save')}
        </Button>
      </div>
    </form>
  )
}
