import IconLock from '@tabler/icons-react/icons/IconLock'
import { Link, useLocation } from 'wouter'
import { useI18n } from '../i18n/format'
import { getLostNodes } from '../state/alerts'
import { isPairWithoutLeader, isTakingOver } from '../state/health'
import { type Cluster, isUnreachable } from '../state/snapshot'
import { recoveryPath } from '../state/url'
import classes from './Banners.module.css'

/** Say on the pages of a pair what it cannot do without its other node. Nobody should act during a takeover. */
export function ReadOnlyNotice({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const [path] = useLocation()
  if (!isPairWithoutLeader(cluster) || isUnreachable(cluster) || path === recoveryPath(cluster.id))
    return null
  if ([...cluster.groups.values()].some(({ view }) => view && isTakingOver(view))) return null
  const names = getLostNodes(cluster).join(', ')
  return (
    <p className={classes.warning} data-health="stopped" role="note">
      <IconLock size={18} aria-hidden />
      <span>
        {names ? t('quorum.readOnly', { names }) : t('quorum.readOnlyApart')}{' '}
        <Link href={recoveryPath(cluster.id)} className={classes.action}>
          {t('quorum.open')}
        </Link>
      </span>
    </p>
  )
}
