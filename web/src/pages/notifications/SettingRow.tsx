import { ActionIcon } from '@mantine/core'
import IconPencil from '@tabler/icons-react/icons/IconPencil'
import IconTrash from '@tabler/icons-react/icons/IconTrash'
import type { ReactNode } from 'react'
import { useI18n } from '../../i18n/format'
import classes from './SettingRow.module.css'

interface SettingRowProps {
  /** The name of the setting, used in the accessible labels of the buttons. */
  name: string
  children: ReactNode
  disabled?: boolean
  /** Rendered before the other buttons. */
  extraActions?: ReactNode
  onEdit?: () => void
  onRemove?: () => void
}

/** Render one entry of a list of settings, with its action buttons. */
export function SettingRow({ name, children, disabled, extraActions, onEdit, onRemove }: SettingRowProps) {
  const { t } = useI18n()
  return (
    <li className={classes.line} data-off={disabled || undefined}>
      <div className={classes.text}>{children}</div>
      <div className={classes.buttons}>
        {extraActions}
        {onEdit && (
          <ActionIcon
            variant="subtle"
            color="gray"
            onClick={onEdit}
            aria-label={t('notifications.edit', { name })}
          >
            <IconPencil size={18} />
          </ActionIcon>
        )}
        {onRemove && (
          <ActionIcon
            variant="subtle"
            color="gray"
            onClick={onRemove}
            aria-label={t('notifications.remove', { name })}
          >
            <IconTrash size={18} />
          </ActionIcon>
        )}
      </div>
    </li>
  )
}
