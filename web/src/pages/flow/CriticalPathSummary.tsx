import { useQuery } from '@tanstack/react-query'
import { Fragment, useMemo } from 'react'
import { ask } from '../../api/client'
import { Past } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { type Longest as Longest_, longest, savings, startTimes, type Timed } from '../../state/criticalPath'
import classes from './CriticalPathSummary.module.css'

/** Events that tell it: more than enough for the last starts of every step. */
const EVENTS = 300

/** How long each step of a group usually took to start, in milliseconds. */
export function useStartTimes(cluster: string, group: string): ReadonlyMap<string, number> {
  const { data } = useQuery({
    queryKey: ['starts', cluster, group],
    queryFn: () =>
      ask(Past.method.events, { text: `group:${cluster}/${group} reason:ResourceStarted`, limit: EVENTS }),
  })
  return useMemo(() => startTimes(data?.events ?? []), [data])
}

/** What a failover waits for longest, and where time could be saved. Nothing before the first start. */
export function Longest({ steps }: { steps: readonly Timed[] }) {
  const { t, duration } = useWords()
  const way: Longest_ = longest(steps)
  if (!way.total) return null
  const took = new Map(steps.map((step) => [step.name, step.took]))
  return (
    <section className={classes.longest} aria-label={t('longest.title')}>
      <p>
        {t('longest.title')} <b>{duration(way.total)}</b>
        {': '}
        {way.path.map((name, index) => (
          <Fragment key={name}>
            {index > 0 && ' → '}
            <span className={classes.step}>
              {name} <span className="quiet">{duration(took.get(name) ?? 0)}</span>
            </span>
          </Fragment>
        ))}
      </p>
      <ul>
        {savings(steps).map(({ how, name, from, saved }) => (
          <li key={`${how} ${name}`}>{t(`longest.${how}`, { name, from, time: duration(saved) })}</li>
        ))}
      </ul>
    </section>
  )
}
