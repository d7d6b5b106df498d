import IconHelpCircle from '@tabler/icons-react/icons/IconHelpCircle'
import { useI18n } from '../../i18n/format'
import type { Status } from '../../state/connectivity'
import { HealthIcon } from '../Health'
import classes from './StatusBadge.module.css'

/** Return a function that gives the words for a status. */
export function useStatusText() {
  const { t } = useI18n()
  return (status: Status) => t(`picture.${status.word}`, { nodes: status.nodes })
}

/** Show a status as an icon and words. Only a fault has a background, so that it stands out. */
export function StatusBadge({ status }: { status: Status }) {
  const getText = useStatusText()
  return (
    <span className={classes.badge} data-health={status.condition}>
      {status.condition === 'silent' ? (
        <IconHelpCircle size={15} aria-hidden />
      ) : (
        <HealthIcon condition={status.condition} size={15} />
      )}
      {getText(status)}
    </span>
  )
}

/** Show the explanation of a status and the time at which it began, if they are known. */
export function StatusNote({ status }: { status: Status }) {
  const { t, time } = useI18n()
  const text = [status.since && t('picture.since', { time: time(status.since) }), status.note]
  return text.some(Boolean) && <p className={classes.note}>{text.filter(Boolean).join(' ')}</p>
}
