import { Alert, Checkbox, PasswordInput } from '@mantine/core'
import { useState } from 'react'
import { FormDialog, TaskForm } from '../../components/recovery/TaskButton'
import { ShellCommand } from '../../components/ShellCommand'
import { useI18n } from '../../i18n/format'
import { getGroupViews } from '../../state/servers'
import classes from '../servers/Servers.module.css'
import { DAY, DurationSelect, HOUR } from './DurationSelect'
import { type GroupProps, getTaskTarget } from './group'
import { useHostKey } from './hostKey'
import { RepositoryFields } from './RepositoryFields'
import { generatePassphrase, isValidLocation, NO_REPOSITORY, toSecrets, withHostKey } from './repository'

const INTERVALS = [0, HOUR / 4, HOUR, 6 * HOUR, DAY, 7 * DAY]
const RETENTIONS = [7, 14, 30, 90, 365].map((days) => days * DAY)

/** Set up the backups of a group, or change them. The passphrase exists only until the dialog closes. */
export function SettingsDialog({ onClose, ...group }: GroupProps & { onClose: () => void }) {
  const { t } = useI18n()
  const { name, backup } = group.view
  // The form must stay as it is if the settings are saved, but the first backup fails.
  const [stored] = useState(backup?.spec)
  const storedEvery = Number(backup?.spec?.every?.seconds ?? HOUR)
  const storedKeep = Number(backup?.spec?.keep?.seconds ?? 30 * DAY)
  const [repository, setRepository] = useState({ ...NO_REPOSITORY, location: stored?.repository ?? '' })
  const [every, setEvery] = useState(storedEvery)
  const [keep, setKeep] = useState(storedKeep)
  const [isAppendOnly, setAppendOnly] = useState(stored?.appendOnly ?? false)
  const [generated] = useState(generatePassphrase)
  const [own, setOwn] = useState<string>()
  const [inUse] = useState(() => getGroupViews(group.cluster).map((view) => view.backup?.spec?.repository))
  const location = repository.location.trim().replace(/(?<=[^:/])\/+$/, '')
  const needsPassphrase = !inUse.includes(location)
  const isNew = location !== stored?.repository
  const mayHaveBackups = own !== undefined || !needsPassphrase
  const deletesBackups = !isAppendOnly && (isNew ? mayHaveBackups : keep < storedKeep || stored?.appendOnly)
  const secrets = toSecrets(repository, needsPassphrase ? (own ?? generated) : '')
  const connects = isNew || Object.keys(secrets).length > 0
  const [hostKey, readHostKey] = useHostKey(location)
  const options = [
    ...(every !== storedEvery ? [`--every=${toOption(every)}`] : []),
    ...(isNew || keep !== storedKeep ? [`--keep=${toOption(keep)}`] : []),
    ...(connects ? [`--repository=${location}`] : []),
    ...(isAppendOnly ? ['--append-only'] : backup?.spec?.appendOnly ? ['--no-append-only'] : []),
  ]
  const command = ['data', 'backup', name, ...options]
  const title = t(stored ? 'data.changeTitle' : 'data.setUpTitle', { group: name })
  return (
    <FormDialog title={title} onClose={onClose}>
      <TaskForm
        {...getTaskTarget(group)}
        {...{ title, onClose }}
        secrets={connects ? withHostKey(secrets, location, hostKey) : secrets}
        onEnded={readHostKey}
        label={t(stored ? 'data.save' : 'data.setUp')}
        check={
          isNew
            ? { label: t('data.plan'), command: [...command, '--dry-run'], secrets, onEnded: readHostKey }
            : undefined
        }
        command={[...command, '--yes']}
        statements={[
          ...(needsPassphrase ? [t('data.passphraseSaved')] : []),
          ...(hostKey ? [t('data.trustHostKey', { fingerprint: hostKey })] : []),
        ]}
        confirmationText={stored && (isNew || deletesBackups) ? name : undefined}
        incomplete={!options.length || !isValidLocation(location) || (needsPassphrase && own === '')}
        closesOnSuccess
      >
        <RepositoryFields values={repository} onChange={setRepository} isKnown={!needsPassphrase} />
        {isNew && (
          <Alert color={stored ? 'red' : 'gray'} role="note">
            {t('data.exportWarning')} {stored && t('data.oldRepository', { repository: stored.repository })}
          </Alert>
        )}
        <div className={classes.fields}>
          <DurationSelect
            label={t('data.every')}
            choices={INTERVALS}
            zeroLabel={t('data.state_manual')}
            value={every}
            onChange={setEvery}
          />
          <DurationSelect
            label={t('data.keep')}
            choices={RETENTIONS}
            value={keep}
            onChange={setKeep}
            disabled={isAppendOnly}
          />
        </div>
        <Checkbox
          label={t('data.appendOnly')}
          description={t('data.appendOnlyHint')}
          checked={isAppendOnly}
          onChange={(event) => setAppendOnly(event.currentTarget.checked)}
        />
        {deletesBackups && <Alert color="red">{t('data.deletesBackups')}</Alert>}
        {isNew && !needsPassphrase && <p>{t('data.sharedRepository')}</p>}
        {needsPassphrase && <PassphraseChoice generated={generated} own={own} onChange={setOwn} />}
      </TaskForm>
    </FormDialog>
  )
}

/** Write a duration so that the approver of the task can read it. */
function toOption(seconds: number): string {
  if (!seconds || seconds % HOUR) return `${seconds}s`
  return seconds % DAY ? `${seconds / HOUR}h` : `${seconds / DAY}d`
}

interface PassphraseChoiceProps {
  generated: string
  /** Absent while the generated passphrase applies. */
  own?: string
  onChange: (own: string | undefined) => void
}

function PassphraseChoice({ generated, own, onChange }: PassphraseChoiceProps) {
  const { t } = useI18n()
  return (
    <>
      <Checkbox
        label={t('data.ownPassphrase')}
        checked={own !== undefined}
        onChange={(event) => onChange(event.currentTarget.checked ? '' : undefined)}
      />
      {own === undefined ? (
        <section aria-label={t('backup.passphrase')} className="small">
          <b>{t('backup.passphrase')}</b>
          <p>{t('data.passphraseOnce')}</p>
          <ShellCommand text={generated} />
        </section>
      ) : (
        // It is visible, because a typing error would lock a new repository for good.
        <PasswordInput
          label={t('backup.passphrase')}
          value={own}
          defaultVisible
          autoComplete="off"
          autoCapitalize="none"
          spellCheck={false}
          onChange={(event) => onChange(event.currentTarget.value)}
        />
      )}
    </>
  )
}
