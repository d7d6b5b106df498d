import { useDebouncedValue } from '@mantine/hooks'
import { useSnapshot } from './liveStore'
import { getEventId } from './recentEvents'

/**
 * Return a key that changes shortly after any cluster reports an event. By then the manager has stored the
 * event.
 */
export function useLatestEventKey(): string {
  const { clusters } = useSnapshot()
  const last = [...clusters.values()]
    .map((cluster) => `${cluster.id}/${getEventId(cluster.events.at(-1))}`)
    .join()
  return useDebouncedValue(last, 700)[0]
}
