import { useWords } from '../i18n/format'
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
  all: number
  /** Those that count nothing are left out. */
  counts: Counter[]
  chosen: string
  choose: (key: string) => void
}

/** How many there are of each kind. A click shows these alone, another one everything again. */
export function Counters({ label, all, counts, chosen, choose }: CountersProps) {
  const { t, number } = useWords()
  return (
    <fieldset className={classes.all} aria-label={label}>
      <button type="button" className={classes.one} aria-pressed={!chosen} onClick={() => choose('')}>
        <b>{number(all)}</b> {t('word.all')}
      </button>
      {counts
        .filter((one) => one.count > 0 || one.key === chosen)
        .map((one) => (
          <button
            key={one.key}
            type="button"
            className={classes.one}
            data-health={one.condition}
            aria-pressed={chosen === one.key}
            onClick={() => choose(chosen === one.key ? '' : one.key)}
          >
            <HealthIcon condition={one.condition} size={16} />
            <b>{number(one.count)}</b> {one.text}
          </button>
        ))}
    </fieldset>
  )
}
