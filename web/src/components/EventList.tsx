import IconAlertOctagon from '@tabler/icons-react/icons/IconAlertOctagon'
import IconAlertTriangle from '@tabler/icons-react/icons/IconAlertTriangle'
import IconInfoCircle from '@tabler/icons-react/icons/IconInfoCircle'
import type { Event } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import { getEventId } from '../state/recentEvents'
import classes from './EventList.module.css'

const SEVERITIES = {
  Critical: { health: 'failed', Icon: IconAlertOctagon },
  Warning: { health: 'alone', Icon: IconAlertTriangle },
  Normal: { health: 'silent', Icon: IconInfoCircle },
}

/** List events, newest first. */
export function EventList({ events, limit = 12 }: { events: readonly Event[]; limit?: number }) {
  const { t, time, fullTime } = useI18n()
  if (!events.length) return <p className={`quiet small ${classes.none}`}>{t('event.none')}</p>
  return (
    <ol className={classes.all}>
      {events.slice(0, limit).map((event) => {
        const { health, Icon } = SEVERITIES[event.type as keyof typeof SEVERITIES] ?? SEVERITIES.Normal
        return (
          <li key={getEventId(event)} data-health={health} data-grade={event.type}>
            <Icon size={16} color="var(--health)" aria-label={t(`event.${event.type || 'Normal'}`)} />
            <time title={fullTime(event.time)}>{time(event.time)}</time>
            <span>{event.message}</span>
          </li>
        )
      })}
    </ol>
  )
}
