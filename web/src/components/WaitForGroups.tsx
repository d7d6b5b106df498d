import { useEffect, useRef } from 'react'
import { useWords } from '../i18n/format'
import { useCluster } from '../state/liveStore'

/** Below a command that makes groups: notices when they are there. `groups` that were there before are none of its. */
export function Awaited({
  cluster,
  groups,
  made,
}: {
  cluster: string
  groups: readonly string[]
  made: () => void
}) {
  const { t } = useWords()
  const known = useCluster(cluster)?.groups
  const there = groups.length > 0 && groups.every((name) => known?.has(name))
  const before = useRef(there)
  const then = useRef(made)
  then.current = made
  useEffect(() => {
    if (there && !before.current) then.current()
  }, [there])
  return <p className="quiet small">{t('review.waiting')}</p>
}
