import { Alert, Button, Checkbox, Modal, Select, TextInput, Title } from '@mantine/core'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import { useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { BASE_PATH } from '../api/basePath'
import { rpc } from '../api/client'
import { CodeBlock } from '../components/CodeBlock'
import { Panel } from '../components/Panel'
import { People as PeopleService, type Person } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { useSnapshot } from '../state/liveStore'
import { useUrlParam } from '../state/url'
import { useSave } from './notifications/useSave'
import { AuditLog } from './users/AuditLog'
import { ClusterRoles, GrantToUser } from './users/ClusterRoles'
import { PasswordRulePanel } from './users/PasswordRulePanel'
import { AUDIT_LOG_KEY, USERS_KEY } from './users/queryKeys'
import { SecondFactorPolicy } from './users/SecondFactorPolicy'
import { UserRow } from './users/UserRow'

/**
 * Render the accounts, their roles in the clusters, and the audit log. The page is for administrators only.
 */
export default function Users() {
  const { t } = useI18n()
  const users = useQuery({
    queryKey: USERS_KEY,
    queryFn: () => rpc(PeopleService.method.list, {}),
    refetchInterval: 10_000,
  })
  const [adding, setAdding] = useState(false)
  const [invitation, setInvitation] = useState<Invitation>()
  const [grantee, setGrantee] = useState('')
  const { clusters } = useSnapshot()
  const [clusterId, setClusterId] = useUrlParam('cluster')
  const cluster = clusters.get(clusterId) ?? [...clusters.values()][0]
  const clusterSelect = clusters.size > 1 && (
    <Select
      label={t('common.cluster')}
      data={[...clusters.values()].map(({ id, name }) => ({ value: id, label: name }))}
      value={cluster?.id}
      onChange={(value) => value && setClusterId(value)}
      allowDeselect={false}
      searchable
      maw={320}
    />
  )
  const invite = async (name: string) => {
    const { path, ends } = await rpc(PeopleService.method.invite, { name })
    setInvitation({ name, link: location.origin + BASE_PATH + path, ends })
  }
  return (
    <div className="stack" style={{ maxWidth: 1000 }}>
      <div className="row apart">
        <Title order={1} size="h3">
          {t('menu.users')}
        </Title>
        <Button leftSection={<IconPlus size={18} />} onClick={() => setAdding(true)}>
          {t('users.add')}
        </Button>
      </div>
      {users.error && <Alert color="red">{users.error.message}</Alert>}
      {users.data?.trouble && <Alert color="red">{users.data.trouble}</Alert>}
      <Panel title={t('users.accounts')}>
        <ul>
          {users.data?.people.map((user) => (
            <UserRow
              key={user.name}
              user={user}
              onInvite={() => invite(user.name)}
              onGrant={(id) => {
                if (id) setClusterId(id)
                setGrantee(user.name)
              }}
            />
          ))}
        </ul>
      </Panel>
      {clusterSelect}
      {cluster && users.data && <ClusterRoles key={cluster.id} cluster={cluster} users={users.data.people} />}
      <PasswordRulePanel />
      <SecondFactorPolicy />
      <AuditLog />
      {cluster && grantee && (
        <Modal
          opened
          onClose={() => setGrantee('')}
          title={t('users.grantTo', { name: grantee })}
          closeButtonProps={{ 'aria-label': t('action.close') }}
          size="lg"
        >
          <div className="stack">
            {clusterSelect}
            <GrantToUser
              key={cluster.id}
              cluster={cluster}
              users={users.data?.people ?? []}
              user={grantee}
              onClose={() => setGrantee('')}
            />
          </div>
        </Modal>
      )}
      <Modal
        opened={adding}
        onClose={() => setAdding(false)}
        title={t('users.add')}
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        <AddUserForm
          existingUsers={users.data?.people ?? []}
          onAdded={async (name) => {
            await invite(name)
            setAdding(false)
          }}
        />
      </Modal>
      <Modal
        opened={invitation !== undefined}
        onClose={() => setInvitation(undefined)}
        title={t('users.linkFor', { name: invitation?.name })}
        closeButtonProps={{ 'aria-label': t('action.close') }}
        size="lg"
      >
        {invitation && <InvitationLink invitation={invitation} />}
      </Modal>
    </div>
  )
}

interface Invitation {
  name: string
  link: string
  ends: Parameters<ReturnType<typeof useI18n>['fullTime']>[0]
}

function InvitationLink({ invitation }: { invitation: Invitation }) {
  const { t, fullTime } = useI18n()
  return (
    <CodeBlock
      description={t('users.linkHint', { name: invitation.name, time: fullTime(invitation.ends) })}
      text={invitation.link}
    />
  )
}

function AddUserForm({
  existingUsers,
  onAdded,
}: {
  existingUsers: Person[]
  onAdded: (name: string) => Promise<void>
}) {
  const { t } = useI18n()
  const [input, setInput] = useState('')
  const [administrator, setAdministrator] = useState(false)
  const { run, busy, errorMessage } = useSave(USERS_KEY, AUDIT_LOG_KEY)
  const name = input.trim().normalize('NFC')
  const exists = existingUsers.some((user) => user.name === name)
  return (
    <form
      className="stack"
      onSubmit={async (event) => {
        event.preventDefault()
        if (await run(() => rpc(PeopleService.method.put, { name, administrator, createOnly: true })))
          await run(() => onAdded(name))
      }}
    >
      <TextInput
        label={t('login.name')}
        description={t('users.nameHint')}
        value={input}
        onChange={(event) => setInput(event.currentTarget.value)}
        error={exists && t('users.exists', { name })}
        autoComplete="off"
        autoCapitalize="none"
        data-autofocus
      />
      <Checkbox
        label={t('users.administrator')}
        description={t('users.administratorHint')}
        checked={administrator}
        onChange={(event) => setAdministrator(event.currentTarget.checked)}
      />
      {errorMessage && (
        <Alert color="red" role="alert">
          {errorMessage}
        </Alert>
      )}
      <Button type="submit" loading={busy} disabled={!name || exists} style={{ alignSelf: 'flex-end' }}>
        {t('users.add')}
      </Button>
    </form>
  )
}
