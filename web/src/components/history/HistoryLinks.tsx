import { Link } from 'wouter'
import { useWords } from '../../i18n/format'

/** From a group, `cluster/group`, to all that is kept of it. */
export function Before({ of }: { of: string }) {
  const { t } = useWords()
  return (
    <nav className="row small" aria-label={t('past.before')}>
      <Link className="link" href={`/events?find=${encodeURIComponent(`group:${of}`)}`}>
        {t('past.allEvents')}
      </Link>
      <Link className="link" href={`/moves?group=${encodeURIComponent(of)}`}>
        {t('menu.moves')}
      </Link>
    </nav>
  )
}
