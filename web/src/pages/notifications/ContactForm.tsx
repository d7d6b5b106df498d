import { create } from '@bufbuild/protobuf'
import { Alert, Button, Checkbox, Select, SimpleGrid, Textarea, TextInput } from '@mantine/core'
import { type FormEvent, useState } from 'react'
import { ask } from '../../api/client'
import {
  type Contact,
  ContactSchema,
  Notifications,
  type TestResponse,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { WayFields } from './ChannelFields'
import { Answer } from './Contacts'
import { SETTINGS, useSaving } from './useSave'

const ZONES = Intl.supportedValuesOf('timeZone')
const LANGUAGES = [
  { value: 'ko', label: '한국어' },
  { value: 'en', label: 'English' },
]

/** A contact is tried before it is saved: the test takes what stands in the form. */
export function ContactForm({ known, close }: { known: Contact; close: () => void }) {
  const { t, said } = useWords()
  const [contact, setContact] = useState(known)
  const [answer, setAnswer] = useState<TestResponse>()
  const [testing, setTesting] = useState(false)
  const { run, busy, trouble } = useSaving(SETTINGS)
  const set = (change: Partial<Contact>) => {
    setContact(create(ContactSchema, { ...contact, ...change }))
    setAnswer(undefined)
  }
  const save = async (event: FormEvent) => {
    event.preventDefault()
    if (await run(() => ask(Notifications.method.putContact, contact))) close()
  }
  const test = async () => {
    setTesting(true)
    const refused = (error: Error) => ({ sent: false, answer: error.message }) as TestResponse
    setAnswer(await ask(Notifications.method.test, contact).catch(refused))
    setTesting(false)
  }
  const way = contact.way.case
  const people = way !== 'heartbeat' && way !== 'syslog' && way !== 'trap'
  return (
    <form onSubmit={save} className="stack">
      <TextInput
        label={t('notifications.name')}
        placeholder={t('notifications.nameHint')}
        value={contact.name}
        onChange={(event) => set({ name: event.currentTarget.value })}
        required
        data-autofocus
      />
      <WayFields way={contact.way} set={(changed) => set({ way: changed })} />
      {people && (
        <SimpleGrid cols={{ base: 1, xs: 2 }}>
          <Select
            label={t('notifications.language')}
            data={LANGUAGES}
            value={contact.language}
            onChange={(language) => language && set({ language })}
            allowDeselect={false}
          />
          <Select
            label={t('notifications.zone')}
            data={ZONES}
            value={contact.timeZone}
            onChange={(timeZone) => set({ timeZone: timeZone ?? '' })}
            searchable
          />
          <TextInput
            label={t('notifications.daily')}
            description={t('notifications.dailyHint')}
            type="time"
            value={contact.daily}
            onChange={(event) => set({ daily: event.currentTarget.value })}
          />
          <TextInput
            label={t('notifications.page')}
            description={t('notifications.pageHint')}
            value={contact.page}
            onChange={(event) => set({ page: event.currentTarget.value })}
          />
        </SimpleGrid>
      )}
      {way !== 'trap' && way !== 'service' && (
        <details>
          <summary>{t('notifications.authority')}</summary>
          <Textarea
            aria-label={t('notifications.authority')}
            description={t('notifications.authorityHint')}
            placeholder="-----BEGIN CERTIFICATE-----"
            value={contact.authority}
            onChange={(event) => set({ authority: event.currentTarget.value })}
            autosize
            maxRows={6}
          />
        </details>
      )}
      <Checkbox
        label={t('notifications.switchedOff')}
        checked={contact.off}
        onChange={(event) => set({ off: event.currentTarget.checked })}
      />
      {answer && <Answer of={answer} />}
      {trouble && (
        <Alert color="red" role="alert">
          {said(trouble)}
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
