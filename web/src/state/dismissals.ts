import { useLocalStorage } from '@mantine/hooks'

const NONE_DISMISSED = {}

/**
 * Return what was dismissed in this browser, and its setter: the time of the last failover by cluster, and that of the
 * last mass change by `CLUSTER/GROUP`.
 */
export function useDismissals() {
  return useLocalStorage<Record<string, number>>({
    key: 'hasys-dismissed-failovers',
    defaultValue: NONE_DISMISSED,
    getInitialValueInEffect: false,
  })
}
