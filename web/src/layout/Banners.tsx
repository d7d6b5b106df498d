// What somebody must know before he believes the page.
import { Alert, Button } from '@mantine/core'
import Broken from '@tabler/icons-react/icons/IconPlugConnectedX'
import { Link, useLocation } from 'wouter'
import { useWords } from '../i18n/format'
import { useAge, usePicture, useStale } from '../state/liveStore'
import { isSilent } from '../state/snapshot'
import { toCluster } from '../state/url'
import { useVisitor } from '../state/visitor'
import classes from './Banners.module.css'
import { Undelivered } from './DeliveryWarning'

const NAMED = 3

/** In the header: live, or how old the picture is. */
export function Freshness() {
  const { t } = useWords()
  const age = useAge()
  const begun = usePicture().time > 0
  const text = age ? t('frame.old', { count: age }) : t(begun ? 'frame.live' : 'frame.connecting')
  return (
    <span
      className={classes.freshness}
      data-health={age ? 'alone' : begun ? 'well' : 'silent'}
      title={t('frame.liveHelp')}
    >
      <span className={classes.dot} />
      <span className={age ? undefined : classes.word}>{text}</span>
    </span>
  )
}

export function Banners({ newer }: { newer: boolean }) {
  const { t, time, duration, said } = useWords()
  const picture = usePicture()
  const stale = useStale()
  const { administrator } = useVisitor()
  const [path] = useLocation()
  // A page about one cluster speaks of that one alone.
  const about = /^\/clusters\/([^/]+)/.exec(path)?.[1]
  const older = [...picture.clusters.values()].find(
    (cluster) => cluster.older && !isSilent(cluster) && about === encodeURIComponent(cluster.id),
  )
  const silent = [...picture.clusters.values()].filter(
    (cluster) => isSilent(cluster) && (!about || about === encodeURIComponent(cluster.id)),
  )
  return (
    <div className={classes.banners} aria-live="polite">
      {stale && (
        <Alert color="red" icon={<Broken />} title={t('frame.lost')}>
          {picture.time ? t('frame.lostSince', { time: time(picture.time) }) : t('frame.never')}
        </Alert>
      )}
      {newer && (
        <Alert color="sea" title={t('frame.newer')}>
          <Button size="compact-sm" onClick={() => location.reload()}>
            {t('frame.reload')}
          </Button>
        </Alert>
      )}
      {picture.trouble && !stale && (
        <Alert color="orange" title={t('frame.noRoom')}>
          {said(picture.trouble)}
        </Alert>
      )}
      {older && !stale && <Alert color="orange">{t('frame.older', { name: older.name })}</Alert>}
      {administrator && path !== '/notifications' && <Undelivered />}
      {!stale &&
        silent.slice(0, NAMED).map((cluster) => (
          <p key={cluster.id} className={classes.silent} data-health="alone">
            <Broken size={18} aria-hidden />
            <span>
              <Link href={toCluster(cluster.id)} className={classes.name}>
                {cluster.name}
              </Link>{' '}
              {cluster.heard
                ? t('frame.silentSince', {
                    time: time(cluster.heard),
                    for: duration(picture.time - cluster.heard),
                  })
                : t('frame.silentEver')}{' '}
              <span className="quiet">{said(cluster.trouble)}</span>
            </span>
          </p>
        ))}
      {!stale && silent.length > NAMED && (
        <p className="quiet small">{t('frame.moreSilent', { count: silent.length - NAMED })}</p>
      )}
    </div>
  )
}
