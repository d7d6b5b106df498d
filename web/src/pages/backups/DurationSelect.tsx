import { NativeSelect } from '@mantine/core'
import { useState } from 'react'
import { useI18n } from '../../i18n/format'

export const HOUR = 3600
export const DAY = 24 * HOUR
const UNITS = [
  ['day', DAY],
  ['hour', HOUR],
  ['minute', 60],
] as const

/** Format a setting in the largest unit that needs no rounding. */
export function formatSeconds(seconds: number, language: string): string {
  const [unit, size] = UNITS.find(([, length]) => seconds % length === 0) ?? ['second', 1]
  return new Intl.NumberFormat(language, { style: 'unit', unit, unitDisplay: 'long' }).format(seconds / size)
}

interface DurationSelectProps {
  label: string
  /** In seconds. The initial value is offered too, because a command can set any. */
  choices: readonly number[]
  value: number
  onChange: (seconds: number) => void
  zeroLabel?: string
  disabled?: boolean
}

export function DurationSelect({ choices, onChange, zeroLabel = '', ...props }: DurationSelectProps) {
  const { language } = useI18n()
  const [all] = useState(() => [...new Set([...choices, props.value])].sort((a, b) => a - b))
  return (
    <NativeSelect
      {...props}
      data={all.map((seconds) => ({
        value: String(seconds),
        label: seconds ? formatSeconds(seconds, language) : zeroLabel,
      }))}
      onChange={(event) => onChange(Number(event.currentTarget.value))}
    />
  )
}
