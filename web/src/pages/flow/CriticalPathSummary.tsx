import { useQuery } from '@tanstack/react-query'
import { Fragment, useMemo } from 'react'
import { rpc } from '../../api/client'
import { Past } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import {
  type CriticalPath,
  findCriticalPath,
  findSavings,
  getStartDurations,
  type TimedStep,
} from '../../state/criticalPath'
import classes from './CriticalPathSummary.module.css'

/** The number of events to fetch. It is more than enough to cover the recent starts of every step. */
const EVENT_LIMIT = 300

/** Return the typical start duration of each step of a group, in milliseconds. */
export function useStartDurations(cluster: string, group: string): ReadonlyMap<string, number> {
  const { data } = useQuery({
    queryKey: ['starts', cluster, group],
    queryFn: () =>
      rpc(Past.method.events, {
        text: `group:${cluster}/${group} reason:ResourceStarted`,
        limit: EVENT_LIMIT,
      }),
  })
  return useMemo(() => getStartDurations(data?.events ?? []), [data])
}

/**
 * Show the critical path of a failover and where time could be saved. Render nothing before the first start.
 */
export function CriticalPathSummary({ steps }: { steps: readonly TimedStep[] }) {
  const { t, duration } = useI18n()
  const criticalPath: CriticalPath = findCriticalPath(steps)
  if (!criticalPath.total) return null
  const durations = new Map(steps.map((step) => [step.name, step.duration]))
  return (
    <section className={classes.longest} aria-label={t('criticalPath.title')}>
      <p>
        {t('criticalPath.title')} <b>{duration(criticalPath.total)}</b>
        {': '}
        {criticalPath.path.map((name, index) => (
          <Fragment key={name}>
            {index > 0 && ' → '}
            <span className={classes.step}>
              {name} <span className="quiet">{duration(durations.get(name) ?? 0)}</span>
            </span>
          </Fragment>
        ))}
      </p>
      <ul>
        {findSavings(steps).map(({ kind, name, from, saved }) => (
          <li key={`${kind} ${name}`}>{t(`criticalPath.${kind}`, { name, from, time: duration(saved) })}</li>
        ))}
      </ul>
    </section>
  )
}
