// The banners above every page: problems in the clusters, and whether the page can be trusted.
import { Alert, Button } from '@mantine/core'
import IconPlugConnectedX from '@tabler/icons-react/icons/IconPlugConnectedX'
import { useLocation } from 'wouter'
import { useI18n } from '../i18n/format'
import { useIsStale, useSnapshot, useSnapshotAge } from '../state/liveStore'
import { getReach, isUnreachable } from '../state/snapshot'
import { useVisitor } from '../state/visitor'
import { AlarmSound } from './AlarmSound'
import { AlertBanners } from './AlertBanners'
import classes from './Banners.module.css'
import { DeliveryWarning } from './DeliveryWarning'
import { ProtectionNotice } from './ProtectionNotice'
import { ReadOnlyNotice } from './ReadOnlyNotice'
import { useAlerts } from './useAlerts'
import { useDesktopNotifications } from './useDesktopNotifications'
import { useTabAlert } from './useTabAlert'

const REACH_CONDITIONS = { connecting: 'silent', live: 'well', partlyLive: 'alone', noResponse: 'failed' }

/** Show in the header whether the data is live, or else how old it is. */
export function LiveIndicator() {
  const { t } = useI18n()
  const age = useSnapshotAge()
  const reach = getReach(useSnapshot())
  const text = age ? t('layout.old', { count: age }) : t(`layout.${reach}`)
  return (
    <span
      className={classes.freshness}
      data-health={age ? 'alone' : REACH_CONDITIONS[reach]}
      title={t('layout.liveHelp')}
    >
      <span className={classes.dot} />
      <span className={age ? undefined : classes.word}>{text}</span>
    </span>
  )
}

export function Banners({ managerUpgraded }: { managerUpgraded: boolean }) {
  const { t, time } = useI18n()
  const snapshot = useSnapshot()
  const stale = useIsStale()
  const { administrator } = useVisitor()
  const [path] = useLocation()
  // A page about one cluster shows only the warnings for that cluster.
  const pageClusterId = /^\/clusters\/([^/]+)/.exec(path)?.[1]
  const cluster = [...snapshot.clusters.values()].find(({ id }) => pageClusterId === encodeURIComponent(id))
  const alerts = useAlerts()
  useTabAlert(alerts)
  useDesktopNotifications(alerts)
  return (
    <div className={classes.banners} aria-live="polite">
      {stale && (
        <div className={classes.alert} data-level="critical" role="alert">
          <IconPlugConnectedX size={22} aria-hidden />
          <div className={classes.text}>
            <p className={classes.title}>{t('layout.lost')}</p>
            <p>{snapshot.time ? t('layout.lostSince', { time: time(snapshot.time) }) : t('layout.never')}</p>
          </div>
        </div>
      )}
      <ProtectionNotice isDisconnected={stale} />
      <AlertBanners alerts={alerts} pageClusterId={pageClusterId} />
      {cluster && !stale && <ReadOnlyNotice cluster={cluster} />}
      <AlarmSound alerts={alerts} />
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
      {cluster?.outdated && !isUnreachable(cluster) && !stale && (
        <Alert color="orange">{t('layout.clusterOutdated', { name: cluster.name })}</Alert>
      )}
      {administrator && path !== '/notifications' && <DeliveryWarning />}
    </div>
  )
}
