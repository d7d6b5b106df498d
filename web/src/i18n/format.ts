// Everything that writes for people takes its words, times and figures from here.
import type { Duration, Timestamp } from '@bufbuild/protobuf/wkt'
import { durationMs, timestampMs } from '@bufbuild/protobuf/wkt'
import { useMemo } from 'react'
import { useTranslation } from 'react-i18next'
import { useVisitor } from '../state/visitor'
import { told } from './serverMessages'

type When = Timestamp | number | undefined
const MINUTE = 60_000
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR
const UNITS = {
  en: { ms: ' ms', s: ' s', min: ' min', h: ' h', d: ' days' },
  ko: { ms: 'ms', s: '초', min: '분', h: '시간', d: '일' },
}

function milliseconds(value: When): number {
  return typeof value === 'number' ? value : value ? timestampMs(value) : 0
}

const writers = new Map<string, ReturnType<typeof newWriter>>()

/** Made once for a language and a time zone: that takes longer than to write a hundred times. */
export function writer(language: string, timeZone: string | undefined) {
  const key = `${language} ${timeZone}`
  const made = writers.get(key) ?? newWriter(language, timeZone)
  writers.set(key, made)
  return made
}

function newWriter(language: string, timeZone: string | undefined) {
  const format = (options: Intl.DateTimeFormatOptions) =>
    new Intl.DateTimeFormat(language, { hourCycle: 'h23', timeZone, ...options })
  const clock = format({ hour: '2-digit', minute: '2-digit', second: '2-digit' })
  const day = format({ month: 'short', day: 'numeric', hour: '2-digit', minute: '2-digit' })
  const year = format({ year: 'numeric', month: 'short', day: 'numeric' })
  const full = format({ dateStyle: 'medium', timeStyle: 'medium' })
  const units = UNITS[language === 'ko' ? 'ko' : 'en']
  const figures = [0, 1, 2, 3].map(
    (maximumFractionDigits) => new Intl.NumberFormat(language, { maximumFractionDigits }),
  )
  const figure = (value: number, digits: number) => figures[digits]?.format(value) ?? String(value)
  const unit = (value: number, name: keyof typeof units) => `${figure(value, 1)}${units[name]}`
  return {
    /** As briefly as it can be said without a doubt. */
    time(value: When, now = Date.now()): string {
      const at = milliseconds(value)
      if (!at) return ''
      if (Math.abs(now - at) < 12 * HOUR) return clock.format(at)
      return Math.abs(now - at) < 300 * DAY ? day.format(at) : year.format(at)
    },
    fullTime: (value: When): string => (value ? full.format(milliseconds(value)) : ''),
    /** 350 ms, 1.4 s, 5 min, 3 days. */
    duration(value: Duration | number | undefined): string {
      if (value === undefined) return ''
      const took = typeof value === 'number' ? value : durationMs(value)
      if (took < 1000) return unit(Math.round(took), 'ms')
      if (took < 10_000) return unit(took / 1000, 's')
      if (took < 2 * MINUTE) return unit(Math.round(took / 1000), 's')
      if (took < 2 * HOUR) return unit(Math.floor(took / MINUTE), 'min')
      if (took < 2 * DAY) return unit(Math.floor(took / HOUR), 'h')
      return unit(Math.floor(took / DAY), 'd')
    },
    number: (value: number, digits: 0 | 1 | 2 | 3 = 0) => figure(value, digits),
    percent: (value: number) => `${Math.round(value)} %`,
    bytes(value: number): string {
      const step = value < 1000 ? 0 : Math.min(4, Math.floor(Math.log10(value) / 3))
      return `${(value / 1000 ** step).toFixed(step && value / 1000 ** step < 10 ? 1 : 0)} ${['B', 'kB', 'MB', 'GB', 'TB'][step]}`
    },
  }
}

/** `t` for the page's own texts, `said` for those of servers, and how times and figures are written. */
export function useWords() {
  const { t, i18n } = useTranslation()
  const timeZone = useVisitor().preferences?.timeZone || undefined
  const language = i18n.language
  return useMemo(
    () => ({ t, language, said: (text: string) => told(text, language), ...writer(language, timeZone) }),
    [t, language, timeZone],
  )
}
