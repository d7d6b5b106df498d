import { useEffect } from 'react'
import { useI18n } from '../i18n/format'
import type { Alert } from '../state/alerts'
import { useIsStale } from '../state/liveStore'
import { describeTitle } from './alertText'

/** The icons differ in shape as well as in color. */
const ICON_SHAPES = {
  critical:
    '<circle cx="16" cy="16" r="16" fill="#d92020"/><path d="M16 6v12m0 3v5" stroke="#fff" stroke-width="5"/>',
  warning:
    '<path d="M16 0l16 31H0z" fill="#f5a300"/><path d="M16 11v10m0 3v4" stroke="#000" stroke-width="4"/>',
}

/** Show the worst problem in the title and the icon of the browser tab. */
export function useTabAlert(alerts: Alert[]) {
  const i18n = useI18n()
  const stale = useIsStale()
  const [worst] = alerts
  const level = stale ? 'critical' : worst?.level
  const others = alerts.filter((alert) => alert.level === level).length - 1
  const text = worst
    ? `${describeTitle(worst, 0, i18n)}${others > 0 ? ` (+${others})` : ''}`
    : i18n.t('alert.offline')
  useEffect(() => {
    const icon = document.querySelector<HTMLLinkElement>('link[rel="icon"]')
    if (!icon || !level || level === 'notice') return
    const { title } = document
    const { href } = icon
    const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32">${ICON_SHAPES[level]}</svg>`
    document.title = `${text} · ${title}`
    icon.href = `data:image/svg+xml,${encodeURIComponent(svg)}`
    return () => {
      document.title = title
      icon.href = href
    }
  }, [level, text])
}
