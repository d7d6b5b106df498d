import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import classes from './Counters.module.css'
import { HealthIcon } from './Health'

interface Counter {
  key: string
  count: number
  condition: Condition
  text: string
}

interface CountersProps {
  label: string
  total: number
  /** Those that count nothing are left out. */
  counts: Counter[]
  selected: string
  onSelect: (key: string) => void
}

/** How many there are of each kind. A click shows these alone, another one everything again. */
export function Counters({ label, total, counts, selected, onSelect }: CountersProps) {
  const { t, number } = useI18n()
  return (
    <fieldset className={classes.all} aria-label={label}>
      <button type="button" className={classes.one} aria-pressed={!selected} onClick={() => onSelect('')}>
        <b>{number(total)}</b> {t('common.all')}
      </button>
      {counts
        .filter((counter) => counter.count > 0 || counter.key === selected)
        .map((counter) => (
          <button
            key={counter.key}
            type="button"
            className={classes.one}
            data-health={counter.condition}
            aria-pressed={selected === counter.key}
            onClick={() => onSelect(selected === counter.key ? '' : counter.key)}
          >
            <HealthIcon condition={counter.condition} size={16} />
            <b>{number(counter.count)}</b> {counter.text}
          </button>
        ))}
    </fieldset>
  )
}
