import { useDebouncedValue } from '@mantine/hooks'
import { useSnapshot } from './liveStore'

/**
 * Return a key that changes shortly after any cluster reports an event. By then the manager has stored the
 * event.
 */
export function useLatestEventKey(): string {
  const { clusters } = useSnapshot()
  const last = [...clusters.values()]
    .map((cluster) => `${cluster.id}/${cluster.events.at(-1)?.metadata?.name}`)
    .join()
  return useDebouncedValue(last, 700)[0]
}
