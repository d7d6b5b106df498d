import { ActionIcon } from '@mantine/core'
import Pencil from '@tabler/icons-react/icons/IconPencil'
import Bin from '@tabler/icons-react/icons/IconTrash'
import type { ReactNode } from 'react'
import { useWords } from '../../i18n/format'
import classes from './SettingRow.module.css'

interface LineProps {
  /** Whose buttons these are, for those who do not see the line. */
  name: string
  children: ReactNode
  off?: boolean
  /** Before the other buttons. */
  more?: ReactNode
  edit?: () => void
  remove?: () => void
}

/** One setting of a list, with what can be done to it. */
export function Line({ name, children, off, more, edit, remove }: LineProps) {
  const { t } = useWords()
  return (
    <li className={classes.line} data-off={off || undefined}>
      <div className={classes.text}>{children}</div>
      <div className={classes.buttons}>
        {more}
        {edit && (
          <ActionIcon
            variant="subtle"
            color="gray"
            onClick={edit}
            aria-label={t('notifications.edit', { name })}
          >
            <Pencil size={18} />
          </ActionIcon>
        )}
        {remove && (
          <ActionIcon
            variant="subtle"
            color="gray"
            onClick={remove}
            aria-label={t('notifications.remove', { name })}
          >
            <Bin size={18} />
          </ActionIcon>
        )}
      </div>
    </li>
  )
}
