// Warnings that tell the user whether the page can be trusted.
import { Alert, Button } from '@mantine/core'
import IconPlugConnectedX from '@tabler/icons-react/icons/IconPlugConnectedX'
import { Link, useLocation } from 'wouter'
import { useI18n } from '../i18n/format'
import { useIsStale, useSnapshot, useSnapshotAge } from '../state/liveStore'
import { isUnreachable } from '../state/snapshot'
import { clusterPath } from '../state/url'
import { useVisitor } from '../state/visitor'
import classes from './Banners.module.css'
import { DeliveryWarning } from './DeliveryWarning'

const MAX_NAMED_CLUSTERS = 3

/** Show in the header whether the data is live, or else how old it is. */
export function LiveIndicator() {
  const { t } = useI18n()
  const age = useSnapshotAge()
  const connected = useSnapshot().time > 0
  const text = age ? t('layout.old', { count: age }) : t(connected ? 'layout.live' : 'layout.connecting')
  return (
    <span
      className={classes.freshness}
      data-health={age ? 'alone' : connected ? 'well' : 'silent'}
      title={t('layout.liveHelp')}
    >
      <span className={classes.dot} />
      <span className={age ? undefined : classes.word}>{text}</span>
    </span>
  )
}

export function Banners({ managerUpgraded }: { managerUpgraded: boolean }) {
  const { t, time, duration } = useI18n()
  const snapshot = useSnapshot()
  const stale = useIsStale()
  const { administrator } = useVisitor()
  const [path] = useLocation()
  // A page about one cluster shows only the warnings for that cluster.
  const pageClusterId = /^\/clusters\/([^/]+)/.exec(path)?.[1]
  const outdated = [...snapshot.clusters.values()].find(
    (cluster) =>
      cluster.outdated && !isUnreachable(cluster) && pageClusterId === encodeURIComponent(cluster.id),
  )
  const unreachable = [...snapshot.clusters.values()].filter(
    (cluster) =>
      isUnreachable(cluster) && (!pageClusterId || pageClusterId === encodeURIComponent(cluster.id)),
  )
  return (
    <div className={classes.banners} aria-live="polite">
      {stale && (
        <Alert color="red" icon={<IconPlugConnectedX />} title={t('layout.lost')}>
          {snapshot.time ? t('layout.lostSince', { time: time(snapshot.time) }) : t('layout.never')}
        </Alert>
      )}
      {managerUpgraded && (
        <Alert color="sea" title={t('layout.managerUpgraded')}>
          <Button size="compact-sm" onClick={() => location.reload()}>
            {t('layout.reload')}
          </Button>
        </Alert>
      )}
      {snapshot.error && !stale && (
        <Alert color="orange" title={t('layout.writeFailed')}>
          {snapshot.error}
        </Alert>
      )}
      {outdated && !stale && (
        <Alert color="orange">{t('layout.clusterOutdated', { name: outdated.name })}</Alert>
      )}
      {administrator && path !== '/notifications' && <DeliveryWarning />}
      {!stale &&
        unreachable.slice(0, MAX_NAMED_CLUSTERS).map((cluster) => (
          <p key={cluster.id} className={classes.warning} data-health="alone">
            <IconPlugConnectedX size={18} aria-hidden />
            <span>
              <Link href={clusterPath(cluster.id)} className={classes.name}>
                {cluster.name}
              </Link>{' '}
              {cluster.lastSeen
                ? t('layout.unreachableSince', {
                    time: time(cluster.lastSeen),
                    for: duration(snapshot.time - cluster.lastSeen),
                  })
                : t('layout.neverReached')}{' '}
              <span className="quiet">{cluster.error}</span>
            </span>
          </p>
        ))}
      {!stale && unreachable.length > MAX_NAMED_CLUSTERS && (
        <p className="quiet small">
          {t('layout.moreUnreachable', { count: unreachable.length - MAX_NAMED_CLUSTERS })}
        </p>
      )}
    </div>
  )
}
