import { Button, FileInput, PasswordInput, Radio, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { Panel } from '../../components/Panel'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { useTasks } from '../../state/tasks'
import { useAdminServer } from './hooks'
import { Bullets, Failure, JobPage, ServerNote } from './parts'
import classes from './Servers.module.css'

/** The same as in hasys/node/recovery/backup_encryption.py. */
const MIN_PASSPHRASE_LENGTH = 12
const PASSPHRASE_OPTION = ['--passphrase-file', 'passphrase']
const encode = (text: string) => new TextEncoder().encode(text)

/** Download an encrypted backup of a cluster, or restore one. */
export default function BackupPage({ cluster }: { cluster: string }) {
  const { t } = useI18n()
  return (
    <JobPage id={cluster} title={t('backup.title')}>
      {(found) => (
        <>
          <BackupForm cluster={found} />
          <RestoreForm cluster={found} />
        </>
      )}
    </JobPage>
  )
}

function BackupForm({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const [passphrase, setPassphrase] = useState('')
  const [repeated, setRepeated] = useState('')
  const server = useAdminServer(cluster)
  const tasks = useTasks(cluster.id)
  const backup = useMutation({
    mutationFn: () =>
      tasks.run({
        node: server,
        title: t('backup.create'),
        arguments: [
          'cluster',
          'backup',
          `${cluster.name}-${new Date().toLocaleDateString('sv')}.backup`,
          ...PASSPHRASE_OPTION,
        ],
        files: { passphrase: encode(passphrase) },
      }),
  })
  const isValid = [...passphrase].length >= MIN_PASSPHRASE_LENGTH && passphrase === repeated
  return (
    <Panel title={t('backup.backUp')}>
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault()
          backup.mutate()
        }}
      >
        <p>{t('backup.intro')}</p>
        <div className={classes.fields}>
          <PasswordInput
            label={t('backup.passphrase')}
            description={t('backup.passphraseHint', { length: MIN_PASSPHRASE_LENGTH })}
            value={passphrase}
            autoComplete="new-password"
            onChange={(event) => setPassphrase(event.currentTarget.value)}
          />
          <PasswordInput
            label={t('backup.repeat')}
            value={repeated}
            autoComplete="new-password"
            error={!passphrase.startsWith(repeated) && t('backup.mismatch')}
            onChange={(event) => setRepeated(event.currentTarget.value)}
          />
        </div>
        <Failure text={backup.error?.message} />
        <div className="row wrap">
          <Button type="submit" loading={backup.isPending} disabled={!server || !isValid}>
            {t('backup.create')}
          </Button>
          <ServerNote server={server} />
        </div>
      </form>
    </Panel>
  )
}

function RestoreForm({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const [file, setFile] = useState<File | null>(null)
  const [passphrase, setPassphrase] = useState('')
  const [scope, setScope] = useState('--all-members')
  const [confirmation, setConfirmation] = useState('')
  const server = useAdminServer(cluster)
  const tasks = useTasks(cluster.id)
  const isWhole = scope === '--all-members'
  const restore = useMutation({
    mutationFn: async (upload: File) =>
      tasks.run({
        node: server,
        title: t('backup.restoreTitle', { file: upload.name }),
        arguments: [
          'cluster',
          'restore',
          'upload.backup',
          scope,
          '--yes',
          ...(passphrase ? PASSPHRASE_OPTION : []),
        ],
        files: {
          'upload.backup': new Uint8Array(await upload.arrayBuffer()),
          ...(passphrase && { passphrase: encode(passphrase) }),
        },
      }),
    onSettled: () => setConfirmation(''),
  })
  return (
    <Panel title={t('backup.restore')}>
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault()
          if (file) restore.mutate(file)
        }}
      >
        <div className={classes.fields}>
          <FileInput
            label={t('backup.file')}
            placeholder={t('backup.chooseFile')}
            value={file}
            onChange={setFile}
          />
          <PasswordInput
            label={t('backup.filePassphrase')}
            value={passphrase}
            autoComplete="off"
            onChange={(event) => setPassphrase(event.currentTarget.value)}
          />
        </div>
        <Radio.Group label={t('backup.scope')} value={scope} onChange={setScope}>
          <Radio mt={8} value="--all-members" label={t('backup.wholeCluster')} />
          <Radio mt={8} value="--ca-only" label={t('backup.caOnly')} description={t('backup.caOnlyHint')} />
        </Radio.Group>
        {isWhole && (
          <>
            <Bullets items={[t('backup.stopsServices'), t('backup.losesChanges'), t('backup.needsAll')]} />
            <TextInput
              label={t('action.type', { word: cluster.name })}
              value={confirmation}
              autoComplete="off"
              onChange={(event) => setConfirmation(event.currentTarget.value)}
            />
          </>
        )}
        <Failure text={restore.error?.message} />
        <div className="row wrap">
          <Button
            type="submit"
            color="red"
            loading={restore.isPending}
            disabled={!server || !file || (isWhole && confirmation.trim() !== cluster.name)}
          >
            {t('backup.restoreButton')}
          </Button>
          <ServerNote server={server} />
        </div>
      </form>
    </Panel>
  )
}
