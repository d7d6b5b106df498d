import { Alert, Checkbox, Radio, TextInput } from '@mantine/core'
import { useState } from 'react'
import { FormDialog, TaskForm } from '../../components/recovery/TaskButton'
import type { GroupBackupInfo } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import { FileChoice } from './FileChoice'
import { type GroupProps, getTaskTarget } from './group'
import { type RestorePoint, RestorePointFields, toPointOption } from './RestorePoint'

const SCOPES = ['group', 'files', 'copy']

export interface PointDialogProps extends GroupProps {
  backups: readonly GroupBackupInfo[]
  initial: RestorePoint
  onClose: () => void
}

/** Restore a whole group, some of its files, or a copy beside it. */
export function RestoreDialog({ backups, initial, onClose, ...group }: PointDialogProps) {
  const { t } = useI18n()
  const { name } = group.view
  const [point, setPoint] = useState(initial)
  const [scope, setScope] = useState('group')
  const [paths, setPaths] = useState<string[]>([])
  const [directory, setDirectory] = useState('')
  const [isDataOnly, setDataOnly] = useState(false)
  const target = getTaskTarget(group)
  const pointOption = toPointOption(point)
  const buildCommand = (mode: string) => [
    ...['data', 'restore', name, pointOption, mode],
    ...(scope === 'copy' ? [`--save-to=${directory}`] : []),
    ...(scope !== 'group' ? ['--', ...paths] : isDataOnly ? ['--skip=/'] : []),
  ]
  const isDirectoryValid = directory.startsWith('/')
  const title = t('data.restoreTitle', { group: name })
  return (
    <FormDialog title={title} onClose={onClose}>
      <TaskForm
        {...target}
        {...{ title, onClose }}
        label={t('data.restore')}
        check={{ label: t('data.plan'), command: buildCommand('--dry-run') }}
        command={buildCommand('--yes')}
        confirmationText={scope === 'group' ? name : undefined}
        incomplete={
          !pointOption || (scope === 'files' && !paths.length) || (scope === 'copy' && !isDirectoryValid)
        }
      >
        <RestorePointFields backups={backups} value={point} onChange={setPoint} />
        <Radio.Group label={t('data.scope')} value={scope} onChange={setScope}>
          {SCOPES.map((value) => (
            <Radio
              key={value}
              mt={8}
              value={value}
              label={t(`data.scope_${value}`)}
              description={t(`data.scopeHint_${value}`)}
            />
          ))}
        </Radio.Group>
        {scope === 'copy' && (
          <TextInput
            label={t('data.directory', { node: target.node })}
            placeholder={`/var/tmp/${name}-restored`}
            error={directory !== '' && !isDirectoryValid && t('repair.absolutePath')}
            value={directory}
            autoComplete="off"
            onChange={(event) => setDirectory(event.currentTarget.value)}
          />
        )}
        {scope === 'group' ? (
          <>
            <Checkbox
              label={t('data.dataOnly')}
              checked={isDataOnly}
              onChange={(event) => setDataOnly(event.currentTarget.checked)}
            />
            <Alert color="red">{t('data.restoreDanger', { group: name })}</Alert>
          </>
        ) : (
          <FileChoice
            key={pointOption}
            {...group}
            pointOption={pointOption}
            paths={paths}
            onChange={setPaths}
          />
        )}
      </TaskForm>
    </FormDialog>
  )
}
