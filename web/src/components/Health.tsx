import Failed from '@tabler/icons-react/icons/IconAlertOctagon'
import Degraded from '@tabler/icons-react/icons/IconAlertTriangle'
import Moving from '@tabler/icons-react/icons/IconArrowsExchange'
import Well from '@tabler/icons-react/icons/IconCircleCheck'
import Stopped from '@tabler/icons-react/icons/IconPlayerStop'
import Silent from '@tabler/icons-react/icons/IconPlugConnectedX'
import Alone from '@tabler/icons-react/icons/IconShieldOff'
import { useWords } from '../i18n/format'
import type { Condition } from '../state/health'
import classes from './Health.module.css'

const ICONS = {
  well: Well,
  alone: Alone,
  degraded: Degraded,
  failed: Failed,
  moving: Moving,
  stopped: Stopped,
  silent: Silent,
}

export function HealthIcon({ condition, size = 18 }: { condition: Condition; size?: number }) {
  const Icon = ICONS[condition]
  return (
    <Icon size={size} color="var(--health)" data-health={condition} aria-hidden className={classes.icon} />
  )
}

/** How something is: a picture and a word, so that nobody needs the colour. */
export function Health({ condition, children }: { condition: Condition; children?: string }) {
  const { t } = useWords()
  return (
    <span className={classes.health} data-health={condition}>
      <HealthIcon condition={condition} size={16} />
      {children ?? t(`condition.${condition}`)}
    </span>
  )
}

/** The same where there is no room for a word. */
export function Dot({ condition }: { condition: Condition }) {
  const { t } = useWords()
  return (
    <span
      className={classes.dot}
      data-health={condition}
      data-condition={condition}
      role="img"
      aria-label={t(`condition.${condition}`)}
    />
  )
}
