import { create } from '@bufbuild/protobuf'
import { Alert, Button, Checkbox, Select, SimpleGrid, Textarea, TextInput } from '@mantine/core'
import { type FormEvent, useState } from 'react'
import { rpc } from '../../api/client'
import {
  type Contact,
  ContactSchema,
  Notifications,
  type TestResponse,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { ChannelFields } from './ChannelFields'
import { TestResult } from './Contacts'
import { SETTINGS_KEY, useSave } from './useSave'

const ZONES = Intl.supportedValuesOf('timeZone')
const LANGUAGES = [
  { value: 'ko', label: '한국어' },
  { value: 'en', label: 'English' },
]

/**
 * Edit a contact. The test uses the current form values, so that a contact can be tested before it is saved.
 */
export function ContactForm({ initial, onClose }: { initial: Contact; onClose: () => void }) {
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
    if (await run(() => rpc(Notifications.method.putContact, contact))) onClose()
  }
  const test = async () => {
    setTesting(true)
    const toFailure = (error: Error) => ({ sent: false, answer: error.message }) as TestResponse
    setTestResult(await rpc(Notifications.method.test, contact).catch(toFailure))
    setTesting(false)
  }
  const channel = contact.way.case
  const isForHumans = channel !== 'heartbeat' && channel !== 'syslog' && channel !== 'trap'
  return (
    <form onSubmit={save} className="stack">
      <TextInput
        label={t('notifications.name')}
        placeholder={t('notifications.nameHint')}
        value={contact.name}
        onChange={(event) => update({ name: event.currentTarget.value })}
        required
        data-autofocus
      />
      <ChannelFields channel={contact.way} onChange={(changed) => update({ way: changed })} />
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
            data={ZONES}
            value={contact.timeZone}
            onChange={(timeZone) => update({ timeZone: timeZone ?? '' })}
            searchable
          />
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
        </SimpleGrid>
      )}
      {channel !== 'trap' && channel !== 'service' && (
        <details>
          <summary>{t('notifications.ca')}</summary>
          <Textarea
            aria-label={t('notifications.ca')}
            description={t('notifications.caHint')}
            placeholder="-----BEGIN CERTIFICATE-----"
            value={contact.authority}
            onChange={(event) => update({ authority: event.currentTarget.value })}
            autosize
            maxRows={6}
          />
        </details>
      )}
      <Checkbox
        label={t('notifications.switchedOff')}
        checked={contact.off}
        onChange={(event) => update({ off: event.currentTarget.checked })}
      />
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
