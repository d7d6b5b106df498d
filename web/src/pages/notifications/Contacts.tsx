import { create } from '@bufbuild/protobuf'
import { Alert, Button, Menu, Modal } from '@mantine/core'
import { useState } from 'react'
import { BASE_PATH } from '../../api/basePath'
import { rpc } from '../../api/client'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import {
  type Contact,
  ContactSchema,
  type MailServer,
  Notifications,
  type TestResponse,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useVisitor } from '../../state/visitor'
import { ContactForm } from './ContactForm'
import { CHANNELS, type Channel, createChannel, getDestination } from './channels'
import { SettingRow } from './SettingRow'
import { sendTest, TestResult } from './TestResult'
import { SETTINGS_KEY, useSave } from './useSave'

export function Contacts({ contacts, mailServer }: { contacts: Contact[]; mailServer?: MailServer }) {
  const { t, language } = useI18n()
  const { preferences } = useVisitor()
  const [edited, setEdited] = useState<Contact>()
  const [tested, setTested] = useState<{ contact: Contact; response?: TestResponse }>()
  const { run, errorMessage } = useSave(SETTINGS_KEY)

  const addContact = (channel: Channel) =>
    setEdited(
      create(ContactSchema, {
        language,
        timeZone: preferences?.timeZone || Intl.DateTimeFormat().resolvedOptions().timeZone,
        page: location.origin + BASE_PATH,
        way: createChannel(channel, !!mailServer),
      }),
    )
  const test = async (contact: Contact) => {
    setTested({ contact })
    setTested({ contact, response: await sendTest({ ...contact, trouble: '' }) })
  }
  return (
    <Panel
      title={t('notifications.contacts')}
      aside={
        <Menu position="bottom-end">
          <Menu.Target>
            <Button size="compact-sm" variant="light">
              {t('notifications.add')}
            </Button>
          </Menu.Target>
          <Menu.Dropdown>
            {CHANNELS.map((channel) => (
              <Menu.Item key={channel} onClick={() => addContact(channel)}>
                {t(`notifications.${channel}`)}
              </Menu.Item>
            ))}
          </Menu.Dropdown>
        </Menu>
      }
    >
      {errorMessage && <Alert color="red">{errorMessage}</Alert>}
      {contacts.length === 0 && (
        <Alert color="yellow">
          <div className="row wrap apart">
            {t('notifications.noContacts')}
            <Button onClick={() => addContact('mail')}>{t('notifications.setUpMail')}</Button>
          </div>
        </Alert>
      )}
      <ul>
        {contacts.map((contact) => (
          <SettingRow
            key={contact.id}
            name={contact.name}
            disabled={contact.off}
            onEdit={() => setEdited(contact)}
            onRemove={() => {
              if (window.confirm(t('notifications.confirmDelete', { name: contact.name })))
                run(() => rpc(Notifications.method.deleteContact, { id: contact.id }))
            }}
            extraActions={
              <Button
                size="compact-sm"
                variant="default"
                loading={tested?.contact === contact && !tested.response}
                onClick={() => test(contact)}
              >
                {t('notifications.test')}
              </Button>
            }
          >
            <div className="row wrap">
              <span className="name">{contact.name}</span>
              <span className="quiet">
                {t(`notifications.${contact.way.case}`)}
                {getDestination(contact) !== contact.name && ` · ${getDestination(contact)}`}
              </span>
              {contact.off && <Health condition="stopped">{t('notifications.off')}</Health>}
              {contact.trouble && <Health condition="failed">{t('notifications.notDelivered')}</Health>}
            </div>
            {contact.trouble && <div className="warn small">{contact.trouble}</div>}
            {tested?.contact === contact && tested.response && <TestResult result={tested.response} />}
          </SettingRow>
        ))}
      </ul>
      <Modal
        opened={edited !== undefined}
        onClose={() => setEdited(undefined)}
        closeButtonProps={{ 'aria-label': t('action.close') }}
        styles={{ title: { fontWeight: 650 } }}
        title={edited && t(`notifications.${edited.way.case}`)}
        size="lg"
      >
        {edited && (
          <ContactForm initial={edited} mailServer={mailServer} onClose={() => setEdited(undefined)} />
        )}
      </Modal>
    </Panel>
  )
}
