import { useEffect, useRef } from 'react'
import { useI18n } from '../i18n/format'
import { useCluster } from '../state/liveStore'

/**
 * Wait for a displayed command to create `groups`, then call `onCreated`. Groups that already existed do not
 * trigger the call.
 */
export function WaitForGroups({
  cluster,
  groups,
  onCreated,
}: {
  cluster: string
  groups: readonly string[]
  onCreated: () => void
}) {
  const { t } = useI18n()
  const existing = useCluster(cluster)?.groups
  const allExist = groups.length > 0 && groups.every((name) => existing?.has(name))
  const existedInitially = useRef(allExist)
  const onCreatedRef = useRef(onCreated)
  onCreatedRef.current = onCreated
  useEffect(() => {
    if (allExist && !existedInitially.current) onCreatedRef.current()
  }, [allExist])
  return <p className="quiet small">{t('review.waiting')}</p>
}
