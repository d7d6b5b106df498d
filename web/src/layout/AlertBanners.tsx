import IconAlertOctagon from '@tabler/icons-react/icons/IconAlertOctagon'
import IconAlertTriangle from '@tabler/icons-react/icons/IconAlertTriangle'
import IconArrowsExchange from '@tabler/icons-react/icons/IconArrowsExchange'
import { useState } from 'react'
import { Link, useLocation } from 'wouter'
import { useI18n } from '../i18n/format'
import { type Alert, combineAlerts, type Incident, lacksOnlyStandbys } from '../state/alerts'
import { useDismissals } from '../state/dismissals'
import { useSnapshot } from '../state/liveStore'
import { clusterPath, groupBackupsPath, groupPath, recoveryPath } from '../state/url'
import {
  describeCauses,
  describeConsequence,
  describeNextStep,
  describeTitle,
  getLastFailoverTime,
  isClusterAlert,
} from './alertText'
import classes from './Banners.module.css'

const MAX_ALERTS = 3
const MAX_CAUSES = 3
/** After this time, only the overview reports a failover. */
const FAILOVER_EVERYWHERE_MS = 3_600_000
const LEVELS = {
  critical: { health: 'failed', Icon: IconAlertOctagon, link: 'recover' },
  warning: { health: 'alone', Icon: IconAlertTriangle, link: 'inspect' },
  notice: { health: 'moving', Icon: IconArrowsExchange, link: 'timeline' },
}

/** Show the worst alerts. A page about one cluster shows only the critical alerts of the other clusters. */
export function AlertBanners({ alerts, pageClusterId }: { alerts: Alert[]; pageClusterId?: string }) {
  const { t } = useI18n()
  const [expanded, setExpanded] = useState(false)
  const [path] = useLocation()
  const now = useSnapshot().time
  const isOutdated = (alert: Alert) =>
    alert.kind === 'failover' && path !== '/' && now - getLastFailoverTime(alert) > FAILOVER_EVERYWHERE_MS
  const relevant = alerts
    .filter((alert) => !isOutdated(alert))
    // The page of a group's backups explains their problems itself.
    .filter((alert) => !(isAboutBackups(alert) && alert.rows.length === 1 && getTargetPath(alert) === path))
    .filter(
      ({ level, cluster }) =>
        level === 'critical' || !pageClusterId || pageClusterId === encodeURIComponent(cluster.id),
    )
  if (!relevant.length) return null
  // Outside the overview, a critical alert hides the lesser ones, so that the page itself stays in view.
  const criticalCount = path === '/' ? 0 : relevant.filter((alert) => alert.level === 'critical').length
  const limit = Math.min(criticalCount || MAX_ALERTS, MAX_ALERTS)
  const incidents = combineAlerts(relevant)
  const hidden = incidents.length - limit
  return (
    <section className={classes.list} aria-label={t('alert.region')}>
      {(expanded ? incidents : incidents.slice(0, limit)).map((incident) => (
        <AlertBanner key={incident.alert.key} {...incident} />
      ))}
      {hidden > 0 && (
        <p className="small">
          <button type="button" className={classes.action} onClick={() => setExpanded(!expanded)}>
            {expanded ? t('alert.fewer') : t('alert.more', { count: hidden })}
          </button>
        </p>
      )}
    </section>
  )
}

const isAboutBackups = ({ kind }: Alert) => kind === 'massChange' || kind === 'backup'

/** Return the path of the page that has the details of an alert and the actions that resolve it. */
function getTargetPath(alert: Alert): string {
  const { kind, cluster, rows } = alert
  if (kind === 'failover') return '/moves'
  if (isAboutBackups(alert))
    return rows[0] && rows.length === 1 ? groupBackupsPath(cluster.id, rows[0].name) : '/backups'
  if (kind === 'quorum' || kind === 'sites') return recoveryPath(cluster.id)
  return rows[0] && !isClusterAlert(alert) ? groupPath(cluster.id, rows[0].name) : clusterPath(cluster.id)
}

function AlertBanner({ alert, consequences }: Incident) {
  const i18n = useI18n()
  const { t, time } = i18n
  const [path] = useLocation()
  const snapshot = useSnapshot()
  const [, setDismissed] = useDismissals()
  const [showsAllCauses, setShowsAllCauses] = useState(false)
  const { kind, level, cluster, rows, acknowledged } = alert
  const { health, Icon, link } = LEVELS[level]
  // The pages of the cluster and of its groups explain a lost quorum themselves.
  const isExplained =
    (kind === 'quorum' || kind === 'sites') &&
    path.replace(/\/groups\/[^/]+$/, '') === clusterPath(cluster.id)
  // The sentence about a group without a Standby already tells of its failover.
  const told = [alert, ...consequences]
    .filter(lacksOnlyStandbys)
    .flatMap((each) => each.rows.filter(({ view }) => view.failover?.took))
  const effects = consequences.filter(
    (effect) => effect.kind !== 'failover' || !effect.rows.every((row) => told.includes(row)),
  )
  const hasFailover = told.length > 0 || effects.some((effect) => effect.kind === 'failover')
  const causes = isExplained ? [] : describeCauses(alert, i18n)
  const nextStep = isExplained ? '' : describeNextStep(alert, i18n)
  const target = getTargetPath(alert)
  const isUnknown = kind === 'unreachable' || kind === 'unknown'
  const since = kind === 'down' && rows.length === 1 ? time(rows[0]?.details.since) : ''
  const details = [
    snapshot.clusters.size > 1 && !isClusterAlert(alert) && cluster.name,
    since && t('alert.since', { time: since }),
  ].filter(Boolean)
  const handlers = acknowledged ? [...new Set(rows.map((row) => row.details.acknowledged?.person))] : []
  const dismiss = () =>
    setDismissed((previous) => ({ ...previous, [cluster.id]: getLastFailoverTime(alert) }))
  return (
    <div className={classes.alert} data-health={health} data-level={acknowledged ? 'acknowledged' : level}>
      <Icon size={22} aria-hidden />
      <div className={classes.text}>
        <p className={classes.title}>
          {describeTitle(alert, snapshot.time, i18n)}
          {details.length > 0 && <span className={classes.detail}> {details.join(' · ')}</span>}
        </p>
        {(showsAllCauses ? causes : causes.slice(0, MAX_CAUSES)).map((cause) => (
          <p key={cause}>{cause}</p>
        ))}
        {effects.map((consequence) => (
          <p key={consequence.key}>{describeConsequence(consequence, snapshot.time, i18n)}</p>
        ))}
        <p className={classes.actions}>
          {acknowledged ? (
            <span>{t('alert.handled', { names: handlers.join(', ') })}</span>
          ) : (
            nextStep && (
              <span>
                <b>{t('alert.next')}</b> {nextStep}
              </span>
            )
          )}
          {target !== path && !isExplained && (
            <Link href={target} className={classes.action}>
              {t(isAboutBackups(alert) ? 'data.open' : `alert.${isUnknown ? 'inspect' : link}`)}
            </Link>
          )}
          {path !== '/moves' && hasFailover && (
            <Link href="/moves" className={classes.action}>
              {t('alert.timeline')}
            </Link>
          )}
          {causes.length > MAX_CAUSES && !showsAllCauses && (
            <button type="button" className={classes.action} onClick={() => setShowsAllCauses(true)}>
              {t('alert.moreCauses')}
            </button>
          )}
          {kind === 'failover' && (
            <button type="button" className={classes.action} onClick={dismiss}>
              {t('alert.dismiss')}
            </button>
          )}
        </p>
      </div>
    </div>
  )
}
