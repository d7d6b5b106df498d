import { Link } from 'wouter'
import { useI18n } from '../../i18n/format'

/** From a group, `cluster/group`, to all that is kept of it. */
export function HistoryLinks({ groupKey }: { groupKey: string }) {
  const { t } = useI18n()
  return (
    <nav className="row small" aria-label={t('history.before')}>
      <Link className="link" href={`/events?find=${encodeURIComponent(`group:${groupKey}`)}`}>
        {t('history.allEvents')}
      </Link>
      <Link className="link" href={`/moves?group=${encodeURIComponent(groupKey)}`}>
        {t('menu.moves')}
      </Link>
    </nav>
  )
}
