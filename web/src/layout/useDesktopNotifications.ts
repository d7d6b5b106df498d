// Optional notifications of the operating system. The setting is stored in the browser, like its permission.
import { useLocalStorage } from '@mantine/hooks'
import { useEffect, useRef } from 'react'
import { useI18n } from '../i18n/format'
import type { Alert } from '../state/alerts'
import { useIsStale } from '../state/liveStore'
import { describeCauses, describeTitle, getLastFailoverTime } from './alertText'

export function useDesktopNotificationSetting() {
  return useLocalStorage({
    key: 'hasys-desktop-notifications',
    defaultValue: false,
    getInitialValueInEffect: false,
  })
}

/** Return a key that changes when an alert affects other groups, or when they fail over again. */
function getOccurrence(alert: Alert): string {
  const groups = alert.rows.map((row) => row.view.name).sort()
  return `${alert.key} ${groups} ${alert.kind === 'failover' ? getLastFailoverTime(alert) : ''}`
}

/** Show a notification for each alert that appears while the user works in another window. */
export function useDesktopNotifications(alerts: Alert[]) {
  const i18n = useI18n()
  const stale = useIsStale()
  const [enabled] = useDesktopNotificationSetting()
  const known = useRef<string[]>([])
  useEffect(() => {
    if (stale || !enabled) return
    const appeared = alerts.filter(
      (alert) => !alert.acknowledged && !known.current.includes(getOccurrence(alert)),
    )
    known.current = alerts.map(getOccurrence)
    if (document.hasFocus() || globalThis.Notification?.permission !== 'granted') return
    for (const alert of appeared) {
      try {
        // With the tag, several tabs show one notification.
        const options = { body: describeCauses(alert, i18n).join('\n'), tag: getOccurrence(alert) }
        new Notification(describeTitle(alert, 0, i18n), options).onclick = () => window.focus()
      } catch {
        // Browsers on phones grant the permission, but allow notifications only from a service worker.
      }
    }
  }, [alerts, enabled, stale, i18n])
}
