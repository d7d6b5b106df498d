import Critical from '@tabler/icons-react/icons/IconAlertOctagon'
import Warning from '@tabler/icons-react/icons/IconAlertTriangle'
import Down from '@tabler/icons-react/icons/IconChevronDown'
import Up from '@tabler/icons-react/icons/IconChevronUp'
import Normal from '@tabler/icons-react/icons/IconInfoCircle'
import { type ReactNode, useState } from 'react'
import type { PastEvent } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { keyOf, named, type Story } from '../../state/eventHistory'
import { usePicture } from '../../state/liveStore'
import { rightsOf } from '../../state/permissions'
import { Acknowledge } from '../AcknowledgeButton'
import classes from './EventThreads.module.css'

const GRADES = {
  Critical: { health: 'failed', Icon: Critical },
  Warning: { health: 'alone', Icon: Warning },
  Normal: { health: 'silent', Icon: Normal },
}

export type Filter = (field: string, value: string) => void

interface StoriesProps {
  stories: Story[]
  filter: Filter
  /** Key of the one that somebody came for. */
  meant?: string
}

/** What happened, newest first; what belongs to one move is behind its cause. */
export function Stories({ stories, filter, meant }: StoriesProps) {
  return (
    <ol className={classes.all}>
      {stories.map((story) => (
        <li key={story.key} className={story.key === meant ? classes.meant : undefined}>
          <Told story={story} filter={filter} meant={story.key === meant} />
        </li>
      ))}
    </ol>
  )
}

function Told({ story: { head, parts }, filter, meant }: { story: Story; filter: Filter; meant: boolean }) {
  const { t } = useWords()
  const [open, setOpen] = useState(meant)
  return (
    <>
      <Line one={head} filter={filter}>
        {parts.length > 1 && (
          <button type="button" className={classes.more} aria-expanded={open} onClick={() => setOpen(!open)}>
            {t('past.parts', { count: parts.length })}
            {open ? <Up size={14} aria-hidden /> : <Down size={14} aria-hidden />}
          </button>
        )}
      </Line>
      {open && (
        <ol className={classes.parts}>
          {parts.map((one) => (
            <li key={keyOf(one)}>
              <Line one={one} filter={filter} />
            </li>
          ))}
        </ol>
      )}
      {[head, ...parts].some((one) => one.gap) && <p className={classes.gap}>{t('past.gap')}</p>}
    </>
  )
}

function Line({ one, filter, children }: { one: PastEvent; filter: Filter; children?: ReactNode }) {
  const { t, said, time, fullTime } = useWords()
  const clusters = usePicture().clusters
  const event = one.event
  if (!event) return null
  const { health, Icon } = GRADES[event.type as keyof typeof GRADES] ?? GRADES.Normal
  const about = event.regarding
  const group = about?.kind === 'Group' ? about.name : about?.group
  const values: [string, string | undefined, string?][] = [
    ['cluster', clusters.size > 1 ? one.cluster : undefined, clusters.get(one.cluster)?.name],
    ['group', group],
    ['node', event.node],
    ['person', /^(controller|agent\/.*|)$/.test(event.actor) ? undefined : event.actor],
  ]
  return (
    <div className={classes.line} data-health={health} data-grade={event.type}>
      <button
        type="button"
        className={classes.grade}
        aria-label={t('past.only', { value: t(`event.${event.type || 'Normal'}`) })}
        onClick={() => filter('grade', event.type)}
      >
        <Icon size={16} color="var(--health)" aria-hidden />
      </button>
      <time title={fullTime(event.time)}>{time(event.time)}</time>
      <div>
        <span>{said(event.message)}</span>
        {children}
        <span className={classes.values}>
          {values.map(
            ([field, value, name]) =>
              value && (
                <button
                  key={field}
                  type="button"
                  title={t('past.only', { value: name ?? value })}
                  onClick={() => filter(field, value)}
                >
                  {name ?? value}
                </button>
              ),
          )}
        </span>
        {one.advice && <p className={classes.advice}>{named(said(one.advice), one)}</p>}
        {(event.type !== 'Normal' || one.acknowledged) && (
          <Acknowledge
            cluster={one.cluster}
            event={event.metadata?.name}
            by={one.acknowledged}
            may={rightsOf(clusters.get(one.cluster)?.role || undefined).operate}
          />
        )}
      </div>
    </div>
  )
}
