import IconAlertOctagon from '@tabler/icons-react/icons/IconAlertOctagon'
import IconAlertTriangle from '@tabler/icons-react/icons/IconAlertTriangle'
import IconArrowsExchange from '@tabler/icons-react/icons/IconArrowsExchange'
import IconCircleCheck from '@tabler/icons-react/icons/IconCircleCheck'
import IconPlayerStop from '@tabler/icons-react/icons/IconPlayerStop'
import IconPlugConnectedX from '@tabler/icons-react/icons/IconPlugConnectedX'
import IconShieldOff from '@tabler/icons-react/icons/IconShieldOff'
import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import classes from './Health.module.css'

const ICONS = {
  well: IconCircleCheck,
  alone: IconShieldOff,
  degraded: IconAlertTriangle,
  failed: IconAlertOctagon,
  moving: IconArrowsExchange,
  stopped: IconPlayerStop,
  silent: IconPlugConnectedX,
}

export function HealthIcon({ condition, size = 18 }: { condition: Condition; size?: number }) {
  const Icon = ICONS[condition]
  return (
    <Icon size={size} color="var(--health)" data-health={condition} aria-hidden className={classes.icon} />
  )
}

/** Show a condition as an icon and a label, so that it does not depend on color alone. */
export function Health({ condition, children }: { condition: Condition; children?: string }) {
  const { t } = useI18n()
  return (
    <span className={classes.health} data-health={condition}>
      <HealthIcon condition={condition} size={16} />
      {children ?? t(`condition.${condition}`)}
    </span>
  )
}

/** Show a condition as a dot, where there is no space for a label. */
export function HealthDot({ condition }: { condition: Condition }) {
  const { t } = useI18n()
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
