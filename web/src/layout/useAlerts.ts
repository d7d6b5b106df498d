import { useLocalStorage } from '@mantine/hooks'
import { useMemo, useRef } from 'react'
import { type Alert, type DueTimes, getAlerts, updateDueTimes } from '../state/alerts'
import { useIsStale, useSnapshot } from '../state/liveStore'

const NONE_DISMISSED = {}

/** Return the time of the last failover that was dismissed in this browser, by cluster, and its setter. */
export function useDismissedFailovers() {
  return useLocalStorage<Record<string, number>>({
    key: 'hasys-dismissed-failovers',
    defaultValue: NONE_DISMISSED,
    getInitialValueInEffect: false,
  })
}

/** Return the alerts that have lasted long enough to be shown. There are none while the data is stale. */
export function useAlerts(): Alert[] {
  const snapshot = useSnapshot()
  const stale = useIsStale()
  const [dismissed] = useDismissedFailovers()
  const dueTimes = useRef<DueTimes>(undefined)
  return useMemo(() => {
    if (!snapshot.time || stale) return []
    const alerts = getAlerts(snapshot, dismissed)
    const due = updateDueTimes(dueTimes.current, alerts, snapshot.time)
    dueTimes.current = due
    return alerts.filter((alert) => (due.get(alert.key) ?? 0) <= snapshot.time)
  }, [snapshot, stale, dismissed])
}
