// Translation and formatting of texts, times and numbers. All user-facing output goes through this module.
import type { Duration, Timestamp } from '@bufbuild/protobuf/wkt'
import { durationMs, timestampMs } from '@bufbuild/protobuf/wkt'
import { useMemo } from 'react'
import { useTranslation } from 'react-i18next'
import { useVisitor } from '../state/visitor'
import { translateLabel } from './labels'

type TimeValue = Timestamp | number | undefined
const MINUTE = 60_000
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR
const UNITS = {
  en: { ms: ' ms', s: ' s', min: ' min', h: ' h', d: ' days' },
  ko: { ms: 'ms', s: '초', min: '분', h: '시간', d: '일' },
}

function toMilliseconds(value: TimeValue): number {
  return typeof value === 'number' ? value : value ? timestampMs(value) : 0
}

const formatters = new Map<string, ReturnType<typeof createFormatter>>()

/**
 * Return the formatter for a language and time zone. Formatters are cached because creating one takes longer
 * than formatting a hundred values.
 */
export function getFormatter(language: string, timeZone: string | undefined) {
  const key = `${language} ${timeZone}`
  const formatter = formatters.get(key) ?? createFormatter(language, timeZone)
  formatters.set(key, formatter)
  return formatter
}

function createFormatter(language: string, timeZone: string | undefined) {
  const createDateFormat = (options: Intl.DateTimeFormatOptions) =>
    new Intl.DateTimeFormat(language, { hourCycle: 'h23', timeZone, ...options })
  const timeFormat = createDateFormat({ hour: '2-digit', minute: '2-digit', second: '2-digit' })
  const dayFormat = createDateFormat({ month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit' })
  const dateFormat = createDateFormat({ year: 'numeric', month: 'short', day: 'numeric' })
  const fullFormat = createDateFormat({ dateStyle: 'medium', timeStyle: 'medium' })
  const relativeFormat = new Intl.RelativeTimeFormat(language)
  const units = UNITS[language === 'ko' ? 'ko' : 'en']
  const numberFormats = [0, 1, 2, 3].map(
    (maximumFractionDigits) => new Intl.NumberFormat(language, { maximumFractionDigits }),
  )
  const formatNumber = (value: number, digits: number) =>
    numberFormats[digits]?.format(value) ?? String(value)
  const formatUnit = (value: number, name: keyof typeof units) => `${formatNumber(value, 1)}${units[name]}`
  return {
    /** Format a time in the shortest form that is unambiguous. */
    time(value: TimeValue, now = Date.now()): string {
      const time = toMilliseconds(value)
      if (!time) return ''
      if (Math.abs(now - time) < 12 * HOUR) return timeFormat.format(time)
      return Math.abs(now - time) < 300 * DAY ? dayFormat.format(time) : dateFormat.format(time)
    },
    fullTime: (value: TimeValue): string => (value ? fullFormat.format(toMilliseconds(value)) : ''),
    /** Format a duration, for example as 350 ms, 1.4 s, 5 min or 3 days. */
    duration(value: Duration | number | undefined): string {
      if (value === undefined) return ''
      const ms = typeof value === 'number' ? value : durationMs(value)
      if (ms < 1000) return formatUnit(Math.round(ms), 'ms')
      if (ms < 10_000) return formatUnit(ms / 1000, 's')
      if (ms < 2 * MINUTE) return formatUnit(Math.round(ms / 1000), 's')
      if (ms < 2 * HOUR) return formatUnit(Math.floor(ms / MINUTE), 'min')
      if (ms < 2 * DAY) return formatUnit(Math.floor(ms / HOUR), 'h')
      return formatUnit(Math.floor(ms / DAY), 'd')
    },
    /** Format an age, for example as "5 minutes ago". Return an empty string if it is below one minute. */
    ago(ms: number): string {
      if (ms < MINUTE) return ''
      return ms < 2 * HOUR
        ? relativeFormat.format(-Math.floor(ms / MINUTE), 'minute')
        : relativeFormat.format(-Math.floor(ms / HOUR), 'hour')
    },
    number: (value: number, digits: 0 | 1 | 2 | 3 = 0) => formatNumber(value, digits),
    percent: (value: number) => `${Math.round(value)} %`,
    bytes(value: number): string {
      const exponent = value < 1000 ? 0 : Math.min(4, Math.floor(Math.log10(value) / 3))
      return `${(value / 1000 ** exponent).toFixed(exponent && value / 1000 ** exponent < 10 ? 1 : 0)} ${['B', 'kB', 'MB', 'GB', 'TB'][exponent]}`
    },
  }
}

/** Return `t` for UI texts, `translateLabel` for states and roles, and the formatters for times and numbers. */
export function useI18n() {
  const { t, i18n } = useTranslation()
  const timeZone = useVisitor().preferences?.timeZone || undefined
  const language = i18n.language
  return useMemo(
    () => ({
      t,
      language,
      translateLabel: (label: string) => translateLabel(label, language),
      /** Translate the word that joins a user and a web manager, as in `kim via office`. */
      translateActor: (actor = '') =>
        actor.replace(/^(.+) via ([^\s,]+)/, (_, user, manager) => t('common.actorVia', { user, manager })),
      ...getFormatter(language, timeZone),
    }),
    [t, language, timeZone],
  )
}
