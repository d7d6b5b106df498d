import IconAlertOctagon from '@tabler/icons-react/icons/IconAlertOctagon'
import IconAlertTriangle from '@tabler/icons-react/icons/IconAlertTriangle'
import IconChevronDown from '@tabler/icons-react/icons/IconChevronDown'
import IconChevronUp from '@tabler/icons-react/icons/IconChevronUp'
import IconInfoCircle from '@tabler/icons-react/icons/IconInfoCircle'
import { type ReactNode, useState } from 'react'
import type { PastEvent } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { type EventThread, fillAdvice, getEventKey } from '../../state/eventHistory'
import { useSnapshot } from '../../state/liveStore'
import { getPermissions } from '../../state/permissions'
import { AcknowledgeButton } from '../AcknowledgeButton'
import classes from './EventThreads.module.css'

const SEVERITIES = {
  Critical: { health: 'failed', Icon: IconAlertOctagon },
  Warning: { health: 'alone', Icon: IconAlertTriangle },
  Normal: { health: 'silent', Icon: IconInfoCircle },
}

export type FilterHandler = (field: string, value: string) => void

interface EventThreadsProps {
  threads: EventThread[]
  onFilter: FilterHandler
  /** The key of the thread that the link to this page points to. */
  highlightedKey?: string
}

/** List events, newest first. The events of a move are collapsed under its cause. */
export function EventThreads({ threads, onFilter, highlightedKey }: EventThreadsProps) {
  return (
    <ol className={classes.all}>
      {threads.map((thread) => (
        <li key={thread.key} className={thread.key === highlightedKey ? classes.meant : undefined}>
          <Thread thread={thread} onFilter={onFilter} highlighted={thread.key === highlightedKey} />
        </li>
      ))}
    </ol>
  )
}

function Thread({
  thread: { head, events },
  onFilter,
  highlighted,
}: {
  thread: EventThread
  onFilter: FilterHandler
  highlighted: boolean
}) {
  const { t } = useI18n()
  const [open, setOpen] = useState(highlighted)
  return (
    <>
      <EventRow entry={head} onFilter={onFilter}>
        {events.length > 1 && (
          <button type="button" className={classes.more} aria-expanded={open} onClick={() => setOpen(!open)}>
            {t('history.eventCount', { count: events.length })}
            {open ? <IconChevronUp size={14} aria-hidden /> : <IconChevronDown size={14} aria-hidden />}
          </button>
        )}
      </EventRow>
      {open && (
        <ol className={classes.parts}>
          {events.map((entry) => (
            <li key={getEventKey(entry)}>
              <EventRow entry={entry} onFilter={onFilter} />
            </li>
          ))}
        </ol>
      )}
      {[head, ...events].some((entry) => entry.gap) && <p className={classes.gap}>{t('history.gap')}</p>}
    </>
  )
}

function EventRow({
  entry,
  onFilter,
  children,
}: {
  entry: PastEvent
  onFilter: FilterHandler
  children?: ReactNode
}) {
  const { t, time, fullTime, translateActor } = useI18n()
  const clusters = useSnapshot().clusters
  const event = entry.event
  if (!event) return null
  const { health, Icon } = SEVERITIES[event.type as keyof typeof SEVERITIES] ?? SEVERITIES.Normal
  const subject = event.regarding
  const group = subject?.kind === 'Group' ? subject.name : subject?.group
  const values: [string, string | undefined, string?][] = [
    ['cluster', clusters.size > 1 ? entry.cluster : undefined, clusters.get(entry.cluster)?.name],
    ['group', group],
    ['node', event.node],
    [
      'user',
      /^(controller|agent\/.*|)$/.test(event.actor) ? undefined : event.actor,
      translateActor(event.actor),
    ],
  ]
  return (
    <div className={classes.line} data-health={health} data-grade={event.type}>
      <button
        type="button"
        className={classes.grade}
        aria-label={t('history.only', { value: t(`event.${event.type || 'Normal'}`) })}
        onClick={() => onFilter('severity', event.type)}
      >
        <Icon size={16} color="var(--health)" aria-hidden />
      </button>
      <time title={fullTime(event.time)}>{time(event.time)}</time>
      <div>
        <span>{event.message}</span>
        {children}
        <span className={classes.values}>
          {values.map(
            ([field, value, name]) =>
              value && (
                <button
                  key={field}
                  type="button"
                  title={t('history.only', { value: name ?? value })}
                  onClick={() => onFilter(field, value)}
                >
                  {name ?? value}
                </button>
              ),
          )}
        </span>
        {entry.advice && (
          <p className={classes.advice}>
            {t(`advice.${event.reason}`, { defaultValue: '' }) || fillAdvice(entry.advice, entry)}
          </p>
        )}
      </div>
      <div>
        {(event.type !== 'Normal' || entry.acknowledged) && (
          <AcknowledgeButton
            cluster={entry.cluster}
            event={event.metadata?.name}
            acknowledgement={entry.acknowledged}
            allowed={getPermissions(clusters.get(entry.cluster)?.role || undefined).operate}
          />
        )}
      </div>
    </div>
  )
}
