import Critical from '@tabler/icons-react/icons/IconAlertOctagon'
import Warning from '@tabler/icons-react/icons/IconAlertTriangle'
import Normal from '@tabler/icons-react/icons/IconInfoCircle'
import type { Event } from '../generated/hasys/v1/objects_pb'
import { useWords } from '../i18n/format'
import classes from './EventList.module.css'

const GRADES = {
  Critical: { health: 'failed', Icon: Critical },
  Warning: { health: 'alone', Icon: Warning },
  Normal: { health: 'silent', Icon: Normal },
}

/** What happened, newest first. */
export function Events({ events, most = 12 }: { events: readonly Event[]; most?: number }) {
  const { t, said, time, fullTime } = useWords()
  if (!events.length) return <p className={`quiet small ${classes.none}`}>{t('event.none')}</p>
  return (
    <ol className={classes.all}>
      {events.slice(0, most).map((event) => {
        const { health, Icon } = GRADES[event.type as keyof typeof GRADES] ?? GRADES.Normal
        return (
          <li key={event.metadata?.name} data-health={health} data-grade={event.type}>
            <Icon size={16} color="var(--health)" aria-label={t(`event.${event.type || 'Normal'}`)} />
            <time title={fullTime(event.time)}>{time(event.time)}</time>
            <span>{said(event.message)}</span>
          </li>
        )
      })}
    </ol>
  )
}

/** Two lists that overlap, as one: newest first. */
export function joined(live: readonly Event[], stored: readonly Event[] = []): Event[] {
  const all = new Map([...stored, ...live].map((event) => [event.metadata?.name ?? '', event]))
  const number = (event: Event) => Number(event.metadata?.name.replace(/\D/g, '') ?? 0)
  return [...all.values()].sort((a, b) => number(b) - number(a))
}
