import { NativeSelect, TextInput } from '@mantine/core'
import { useState } from 'react'
import type { GroupBackupInfo } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import { parseLocalTime, useTimeZone } from '../../state/timeZone'

/** The ID of a backup, or else a time in milliseconds. Neither is set until the user has entered a time. */
export interface RestorePoint {
  readonly backup?: string
  readonly time?: number
}

/** Return the option that selects the point. Unlike `--latest`, it cannot change its meaning after the plan. */
export function toPointOption({ backup, time }: RestorePoint): string {
  if (backup) return `--backup=${backup}`
  return time ? `--time=${new Date(time).toISOString().slice(0, 19)}+00:00` : ''
}

interface RestorePointFieldsProps {
  /** Oldest first. */
  backups: readonly GroupBackupInfo[]
  value: RestorePoint
  onChange: (point: RestorePoint) => void
}

/** Let the user choose a backup or a time. */
export function RestorePointFields({ backups, value, onChange }: RestorePointFieldsProps) {
  const { t, fullTime } = useI18n()
  const zone = useTimeZone()
  // A new backup must not push the selected one out of the list.
  const [offered] = useState(() => [...backups].reverse())
  const describe = ({ time, massChange, reason }: GroupBackupInfo) =>
    [fullTime(time), massChange && t('data.state_massChange'), reason === 'undo' && t('data.reason_undo')]
      .filter(Boolean)
      .join(' · ')
  return (
    <>
      <NativeSelect
        label={t('data.point')}
        data={[
          { value: '', label: t('repair.target_time') },
          ...offered.map((backup) => ({ value: backup.id, label: describe(backup) })),
        ]}
        value={value.backup ?? ''}
        onChange={(event) => onChange({ backup: event.currentTarget.value })}
      />
      {!value.backup && (
        <TextInput
          type="datetime-local"
          step={1}
          label={t('repair.time', { zone })}
          description={t('data.timeHint')}
          onChange={({ currentTarget: { value: text } }) =>
            onChange(Number.isNaN(Date.parse(`${text}Z`)) ? {} : { time: parseLocalTime(text, zone) })
          }
        />
      )}
    </>
  )
}
