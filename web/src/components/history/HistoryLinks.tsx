import { Link } from 'wouter'
import { useI18n } from '../../i18n/format'

/** Link to the events and moves of a group. `groupKey` has the form `cluster/group`. */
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
