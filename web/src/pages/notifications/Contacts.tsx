import { create } from '@bufbuild/protobuf'
import { Alert, Button, Menu, Modal } from '@mantine/core'
import { useState } from 'react'
import { ROOT } from '../../api/basePath'
import { ask } from '../../api/client'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import {
  type Contact,
  ContactSchema,
  Notifications,
  type TestResponse,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { useVisitor } from '../../state/visitor'
import { ContactForm } from './ContactForm'
import { emptyWay, place, WAYS, type Way } from './channels'
import { Line } from './SettingRow'
import { SETTINGS, useSaving } from './useSave'

export function Contacts({ contacts }: { contacts: Contact[] }) {
  const { t, said, language } = useWords()
  const { preferences } = useVisitor()
  const [edited, setEdited] = useState<Contact>()
  const [tested, setTested] = useState<{ contact: Contact; answer?: TestResponse }>()
  const { run, trouble } = useSaving(SETTINGS)

  const begin = (way: Way) =>
    setEdited(
      create(ContactSchema, {
        language,
        timeZone: preferences?.timeZone || Intl.DateTimeFormat().resolvedOptions().timeZone,
        page: location.origin + ROOT,
        way: emptyWay(way),
      }),
    )
  const test = async (contact: Contact) => {
    setTested({ contact })
    const answer = await ask(Notifications.method.test, contact).catch((error: Error) => ({
      sent: false,
      answer: error.message,
    }))
    setTested({ contact, answer: answer as TestResponse })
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
            {WAYS.map((way) => (
              <Menu.Item key={way} onClick={() => begin(way)}>
                {t(`notifications.${way}`)}
              </Menu.Item>
            ))}
          </Menu.Dropdown>
        </Menu>
      }
    >
      {trouble && <Alert color="red">{said(trouble)}</Alert>}
      <ul>
        {contacts.map((contact) => (
          <Line
            key={contact.id}
            name={contact.name}
            off={contact.off}
            edit={() => setEdited(contact)}
            remove={() => {
              if (window.confirm(t('notifications.sure', { name: contact.name })))
                run(() => ask(Notifications.method.deleteContact, { id: contact.id }))
            }}
            more={
              <Button
                size="compact-sm"
                variant="default"
                loading={tested?.contact === contact && !tested.answer}
                onClick={() => test(contact)}
              >
                {t('notifications.test')}
              </Button>
            }
          >
            <div className="row wrap">
              <span className="name">{contact.name}</span>
              <span className="quiet">
                {t(`notifications.${contact.way.case}`)} · {place(contact)}
              </span>
              {contact.off && <Health condition="stopped">{t('notifications.off')}</Health>}
              {contact.trouble && <Health condition="failed">{t('notifications.notDelivered')}</Health>}
            </div>
            {contact.trouble && <div className="warn small">{said(contact.trouble)}</div>}
            {tested?.contact === contact && tested.answer && <Answer of={tested.answer} />}
          </Line>
        ))}
      </ul>
      <Modal
        opened={edited !== undefined}
        onClose={() => setEdited(undefined)}
        closeButtonProps={{ 'aria-label': t('offer.close') }}
        styles={{ title: { fontWeight: 650 } }}
        title={edited && t(`notifications.${edited.way.case}`)}
        size="lg"
      >
        {edited && <ContactForm known={edited} close={() => setEdited(undefined)} />}
      </Modal>
    </Panel>
  )
}

/** What the other side said, word for word. */
export function Answer({ of }: { of: TestResponse }) {
  const { t, said } = useWords()
  return (
    <Alert color={of.sent ? 'green' : 'red'} mt="xs" p="xs" role="status">
      {t(of.sent ? 'notifications.sent' : 'notifications.notSent')} {said(of.answer)}
    </Alert>
  )
}
