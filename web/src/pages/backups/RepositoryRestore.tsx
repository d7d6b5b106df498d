import { Alert, Button, Checkbox, NativeSelect, PasswordInput, TagsInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { useLocation } from 'wouter'
import { Panel } from '../../components/Panel'
import { NodeChoice, TaskForm, useNodeChoice } from '../../components/recovery/TaskButton'
import type { GroupBackupInfo } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import { getLatest } from '../../state/backups'
import { getRespondingNodes } from '../../state/recovery'
import { showTask } from '../../state/shownTask'
import type { Cluster } from '../../state/snapshot'
import { readTaskOutput, useTasks } from '../../state/tasks'
import { groupPath } from '../../state/url'
import { Failure, JobPage } from '../servers/parts'
import { useHostKey } from './hostKey'
import { parseRepository } from './listings'
import { RepositoryFields } from './RepositoryFields'
import { type RestorePoint, RestorePointFields, toPointOption } from './RestorePoint'
import { isValidLocation, NO_REPOSITORY, toSecrets, withHostKey } from './repository'

/** Bring back a group on a new cluster, with nothing but its repository and the passphrase. */
export default function RepositoryRestore({ cluster }: { cluster: string }) {
  const { t } = useI18n()
  return (
    <JobPage id={cluster} title={t('data.fromRepository')}>
      {(found) => <RepositoryForm cluster={found} />}
    </JobPage>
  )
}

/** What a task needs to open a repository. */
interface Access {
  node: string
  option: string
  secrets: Record<string, string>
}

function RepositoryForm({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const [repository, setRepository] = useState(NO_REPOSITORY)
  const [passphrase, setPassphrase] = useState('')
  const [chosen, setChosen] = useState('')
  const nodes = getRespondingNodes(cluster, cluster.view?.home)
  const [node, setNode] = useNodeChoice(nodes)
  const location = repository.location.trim()
  const [hostKey, readHostKey] = useHostKey(location)
  const [trusted, setTrusted] = useState('')
  const isTrusted = !hostKey || trusted === hostKey
  const option = `--repository=${location}`
  const access = {
    node,
    option,
    secrets: withHostKey(toSecrets(repository, passphrase), location, isTrusted ? hostKey : ''),
  }
  const listing = useMutation({
    mutationFn: async ({ secrets }: Access) => {
      const command = ['data', 'backups', option, '--output=json', '--yes']
      const task = await tasks.query({ node, secrets, title: t('data.listBackups'), arguments: command })
      // The first contact with an SFTP server ends at its key, which is a question for the user and not an error.
      if (task.state === 'Failed' && readHostKey(task) && !hostKey) showTask(cluster.id, undefined)
      return task.state === 'Succeeded' ? parseRepository(await readTaskOutput(cluster.id, task)) : undefined
    },
    gcTime: 0,
  })
  const found = JSON.stringify(listing.variables) === JSON.stringify(access) ? listing.data : undefined
  const groups = [...(found?.groups.keys() ?? [])]
  const group = groups.includes(chosen) ? chosen : groups[0]
  return (
    <>
      <p>{t('data.fromRepositoryIntro')}</p>
      <Panel title={t('data.source')}>
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            listing.mutate(access)
          }}
        >
          <RepositoryFields values={repository} onChange={setRepository} />
          <PasswordInput
            label={t('backup.passphrase')}
            value={passphrase}
            autoComplete="new-password"
            onChange={(event) => setPassphrase(event.currentTarget.value)}
          />
          <NodeChoice label={t('data.firstNode')} nodes={nodes} value={node} onChange={setNode} />
          {hostKey && (
            <Checkbox
              label={t('data.trustHostKey', { fingerprint: hostKey })}
              style={{ overflowWrap: 'anywhere' }}
              checked={isTrusted}
              onChange={(event) => setTrusted(event.currentTarget.checked ? hostKey : '')}
            />
          )}
          <Failure text={listing.error?.message} />
          <Failure text={found && !group && t('data.emptyRepository')} />
          <div className="row wrap">
            <Button
              type="submit"
              variant={group ? 'default' : 'filled'}
              loading={listing.isPending}
              disabled={!node || !passphrase || !isValidLocation(location) || !isTrusted}
            >
              {t('data.listBackups')}
            </Button>
            <span className="quiet small">{t('data.installsRestic')}</span>
          </div>
        </form>
      </Panel>
      {group && (
        <Panel title={t('data.scope')}>
          <NativeSelect
            mb="md"
            label={t('data.group')}
            data={groups}
            value={group}
            onChange={(event) => setChosen(event.currentTarget.value)}
          />
          <GroupForm
            key={group}
            {...{ cluster, access, group }}
            backups={found?.groups.get(group) ?? []}
            recentChanges={found?.recentChanges ?? []}
            onClose={listing.reset}
          />
        </Panel>
      )}
    </>
  )
}

interface GroupFormProps {
  cluster: Cluster
  access: Access
  group: string
  backups: GroupBackupInfo[]
  recentChanges: string[]
  onClose: () => void
}

function GroupForm({ cluster, access, group, backups, recentChanges, onClose }: GroupFormProps) {
  const { t, fullTime } = useI18n()
  const [, navigate] = useLocation()
  const change = backups.find(({ id }) => recentChanges.includes(id))
  const proposed = change ? backups.find(({ id }) => id === change.lastIntact) : getLatest(backups)
  const [point, setPoint] = useState<RestorePoint>({ backup: proposed?.id })
  const [addresses, setAddresses] = useState<string[]>([])
  // With the ID of the newest backup, PostgreSQL would lose the commits that were archived after it.
  const isLatest = point.backup === getLatest(backups)?.id
  const command = [
    ...['data', 'restore', group, access.option, isLatest ? '--latest' : toPointOption(point)],
    ...addresses.map((address) => `--address=${address}`),
  ]
  const changes = backups.filter((backup) => backup.massChange).map((backup) => fullTime(backup.time))
  return (
    <TaskForm
      cluster={cluster.id}
      node={access.node}
      secrets={access.secrets}
      title={t('data.restoreTitle', { group })}
      label={t('data.restore')}
      check={{ label: t('data.plan'), command: [...command, '--dry-run'] }}
      command={[...command, '--yes']}
      statements={[t('data.oldServersOff')]}
      incomplete={!toPointOption(point)}
      closesOnSuccess
      onClose={onClose}
      onEnded={(task) => task.state === 'Succeeded' && navigate(groupPath(cluster.id, group))}
    >
      <RestorePointFields backups={backups} value={point} onChange={setPoint} />
      {changes.length > 0 && (
        <Alert color="yellow">
          {t('data.massChanges', { times: changes.join('; ') })}{' '}
          {change && proposed && t('data.proposesIntact')}
        </Alert>
      )}
      <TagsInput
        label={t('data.addresses')}
        description={t('data.addressesHint')}
        value={addresses}
        onChange={setAddresses}
        acceptValueOnBlur
      />
      <p>{t('data.importWarning')}</p>
    </TaskForm>
  )
}
