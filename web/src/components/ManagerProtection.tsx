// Show whether the web manager itself is highly available, and change that with a task.
import { Alert, Anchor, Button, Modal, NativeSelect, TextInput } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import { useMutation } from '@tanstack/react-query'
import { type ReactNode, useState } from 'react'
import type { Protection } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { helpUrl } from '../state/help'
import { useSnapshot } from '../state/liveStore'
import { findManagerGroup, getServerChoices, managerUrl } from '../state/managerProtection'
import { type TaskSpec, useTasks } from '../state/tasks'
import { useVisitor } from '../state/visitor'
import { EmergencyAddresses } from './EmergencyAddresses'
import { Panel, PropertyList } from './Panel'

export function ManagerProtection() {
  const { t, language } = useI18n()
  const { administrator, protection } = useVisitor()
  if (!protection && !administrator) return null
  const action = protection ? <Unprotect protection={protection} /> : <Protect />
  return (
    <Panel title={t('managerProtection.title')} aside={administrator && !protection?.emergencyNode && action}>
      <div className="stack">
        {protection && (
          <PropertyList
            items={[
              [
                t('managerProtection.address'),
                <Anchor underline="always" inherit key="url" href={protection.url}>
                  {protection.url}
                </Anchor>,
              ],
              [
                t('managerProtection.emergencyAddresses'),
                <EmergencyAddresses key="nodes" protection={protection} />,
              ],
            ]}
          />
        )}
        <p className="quiet">
          {t(protection ? 'managerProtection.protected' : 'managerProtection.unprotected', {
            group: protection?.group,
          })}{' '}
          <Anchor
            underline="always"
            inherit
            href={helpUrl('managerProtection', language)}
            target="_blank"
            rel="noreferrer"
          >
            {t('managerProtection.more')}
          </Anchor>
        </p>
      </div>
    </Panel>
  )
}

function Protect() {
  const { t } = useI18n()
  const servers = getServerChoices(useSnapshot(), location.hostname)
  const [selected, setSelected] = useState('')
  const [address, setAddress] = useState('')
  const [hostname, setHostname] = useState('')
  const server = servers.find(({ value }) => value === selected) ?? servers[0]
  if (!server) return null
  const url = managerUrl(hostname.trim() || address.trim(), location.port)
  const options = [
    `--address=${address.trim()}`,
    ...(hostname.trim() ? [`--hostname=${hostname.trim()}`] : []),
  ]
  return (
    <TaskForm
      label={t('managerProtection.protect')}
      cluster={server.cluster}
      task={{
        node: server.node,
        title: t('managerProtection.protectTask', { url }),
        arguments: ['manager', 'protect', ...options, '--yes'],
      }}
      isReady={!!address.trim() && !!url}
      nextUrl={url}
    >
      <p>{t('managerProtection.protectEffect')}</p>
      <NativeSelect
        label={t('managerProtection.node')}
        data={servers.map(({ value, label }) => ({ value, label }))}
        value={server.value}
        onChange={(event) => setSelected(event.currentTarget.value)}
      />
      <TextInput
        label={t('managerProtection.virtualIp')}
        description={t('managerProtection.virtualIpHelp')}
        value={address}
        onChange={(event) => setAddress(event.currentTarget.value)}
        required
        data-autofocus
      />
      <TextInput
        label={t('managerProtection.hostname')}
        description={t('managerProtection.hostnameHelp')}
        value={hostname}
        onChange={(event) => setHostname(event.currentTarget.value)}
      />
    </TaskForm>
  )
}

function Unprotect({ protection }: { protection: Protection }) {
  const { t } = useI18n()
  const group = findManagerGroup(useSnapshot(), protection)
  const [typed, setTyped] = useState('')
  if (!group) return null
  return (
    <TaskForm
      label={t('managerProtection.unprotect')}
      cluster={group.cluster}
      task={{
        node: group.node,
        title: t('managerProtection.unprotectTask', { url: group.url }),
        arguments: ['manager', 'unprotect', '--yes'],
      }}
      isReady={typed === protection.group}
      nextUrl={group.url}
      isDangerous
    >
      <p>{t('managerProtection.unprotectEffect', { node: group.node })}</p>
      <TextInput
        label={t('managerProtection.typeName', { group: protection.group })}
        value={typed}
        onChange={(event) => setTyped(event.currentTarget.value)}
        autoComplete="off"
        data-autofocus
      />
    </TaskForm>
  )
}

interface TaskFormProps {
  label: string
  cluster: string
  task: TaskSpec
  isReady: boolean
  /** The address of the manager after the task. This page loses its connection, and cannot show the result. */
  nextUrl: string
  isDangerous?: boolean
  children: ReactNode
}

function TaskForm({ label, cluster, task, isReady, nextUrl, isDangerous, children }: TaskFormProps) {
  const { t } = useI18n()
  const tasks = useTasks(cluster)
  const [opened, { open, close }] = useDisclosure()
  const run = useMutation({ mutationFn: () => tasks.run(task) })
  return (
    <>
      <Button variant={isDangerous ? 'default' : 'filled'} size="xs" flex="none" onClick={open}>
        {label}
      </Button>
      <Modal
        opened={opened}
        onClose={close}
        title={label}
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            run.mutate()
          }}
        >
          {children}
          {isReady && (
            <Alert color="sea">
              {t('managerProtection.continueAt')}{' '}
              <Anchor underline="always" inherit href={nextUrl} target="_blank" rel="noreferrer">
                {nextUrl}
              </Anchor>
            </Alert>
          )}
          {run.error && (
            <Alert color="red" role="alert">
              {run.error.message}
            </Alert>
          )}
          <Button
            type="submit"
            color={isDangerous ? 'red' : undefined}
            loading={run.isPending}
            disabled={!isReady}
            style={{ alignSelf: 'flex-end' }}
          >
            {label}
          </Button>
        </form>
      </Modal>
    </>
  )
}
