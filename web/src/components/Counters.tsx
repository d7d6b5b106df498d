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
  /** Counters with a count of zero are hidden. */
  counts: Counter[]
  selected: string
  onSelect: (key: string) => void
}

/** Show a count for each category. A click filters by that category, and a second click clears the filter. */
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
