import { Alert, Button, Checkbox, Modal, TextInput, Title } from '@mantine/core'
import Plus from '@tabler/icons-react/icons/IconPlus'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { ROOT } from '../api/basePath'
import { ask } from '../api/client'
import { Command } from '../components/CodeBlock'
import { Panel } from '../components/Panel'
import { type Person, People as Service } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { useSaving } from './notifications/useSave'
import { Log } from './users/AuditLog'
import { LOG, PEOPLE } from './users/queryKeys'
import { PersonLine } from './users/UserRow'

/** Who has an account here, what each may do in the clusters, and who changed that. For administrators. */
export default function People() {
  const { t, said } = useWords()
  const people = useQuery({
    queryKey: PEOPLE,
    queryFn: () => ask(Service.method.list, {}),
    refetchInterval: 10_000,
  })
  const [adding, setAdding] = useState(false)
  const [invited, setInvited] = useState<Invitation>()
  const invite = async (name: string) => {
    const { path, ends } = await ask(Service.method.invite, { name })
    setInvited({ name, link: location.origin + ROOT + path, ends })
  }
  return (
    <div className="stack" style={{ maxWidth: 1000 }}>
      <div className="row apart">
        <Title order={1} size="h3">
          {t('menu.people')}
        </Title>
        <Button leftSection={<Plus size={18} />} onClick={() => setAdding(true)}>
          {t('people.add')}
        </Button>
      </div>
      {people.error && <Alert color="red">{said(people.error.message)}</Alert>}
      {people.data?.trouble && <Alert color="red">{said(people.data.trouble)}</Alert>}
      <Panel title={t('people.accounts')}>
        <ul>
          {people.data?.people.map((person) => (
            <PersonLine key={person.name} person={person} invite={() => invite(person.name)} />
          ))}
        </ul>
      </Panel>
      <Log />
      <Modal
        opened={adding}
        onClose={() => setAdding(false)}
        title={t('people.add')}
        closeButtonProps={{ 'aria-label': t('offer.close') }}
      >
        <Adding
          known={people.data?.people ?? []}
          done={async (name) => {
            await invite(name)
            setAdding(false)
          }}
        />
      </Modal>
      <Modal
        opened={invited !== undefined}
        onClose={() => setInvited(undefined)}
        title={t('people.linkFor', { name: invited?.name })}
        closeButtonProps={{ 'aria-label': t('offer.close') }}
        size="lg"
      >
        {invited && <Invited of={invited} />}
      </Modal>
    </div>
  )
}

interface Invitation {
  name: string
  link: string
  ends: Parameters<ReturnType<typeof useWords>['fullTime']>[0]
}

function Invited({ of }: { of: Invitation }) {
  const { t, fullTime } = useWords()
  return <Command about={t('people.linkHint', { name: of.name, time: fullTime(of.ends) })} text={of.link} />
}

function Adding({ known, done }: { known: Person[]; done: (name: string) => Promise<void> }) {
  const { t, said } = useWords()
  const [typed, setTyped] = useState('')
  const [administrator, setAdministrator] = useState(false)
  const { run, busy, trouble } = useSaving(PEOPLE, LOG)
  const name = typed.trim().normalize('NFC')
  const there = known.some((one) => one.name === name)
  return (
    <form
      className="stack"
      onSubmit={async (event) => {
        event.preventDefault()
        if (await run(() => ask(Service.method.put, { name, administrator }))) await run(() => done(name))
      }}
    >
      <TextInput
        label={t('door.name')}
        description={t('people.nameHint')}
        value={typed}
        onChange={(event) => setTyped(event.currentTarget.value)}
        error={there && t('people.there', { name })}
        autoComplete="off"
        autoCapitalize="none"
        data-autofocus
      />
      <Checkbox
        label={t('people.administrator')}
        description={t('people.administratorHint')}
        checked={administrator}
        onChange={(event) => setAdministrator(event.currentTarget.checked)}
      />
      {trouble && (
        <Alert color="red" role="alert">
          {said(trouble)}
        </Alert>
      )}
      <Button type="submit" loading={busy} disabled={!name || there} style={{ alignSelf: 'flex-end' }}>
        {t('people.add')}
      </Button>
    </form>
  )
}
