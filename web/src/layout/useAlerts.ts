import { useMemo, useRef } from 'react'
import { type Alert, type DueTimes, getAlerts, updateDueTimes } from '../state/alerts'
import { useDismissals } from '../state/dismissals'
import { useIsStale, useSnapshot } from '../state/liveStore'

/** Return the alerts that have lasted long enough to be shown. There are none while the data is stale. */
export function useAlerts(): Alert[] {
  const snapshot = useSnapshot()
  const stale = useIsStale()
  const [dismissed] = useDismissals()
  const dueTimes = useRef<DueTimes>(undefined)
  return useMemo(() => {
    if (!snapshot.time || stale) return []
    const alerts = getAlerts(snapshot, dismissed)
    const due = updateDueTimes(dueTimes.current, alerts, snapshot.time)
    dueTimes.current = due
    return alerts.filter((alert) => (due.get(alert.key) ?? 0) <= snapshot.time)
  }, [snapshot, stale, dismissed])
}
