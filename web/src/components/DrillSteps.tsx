import type { DrillReport } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import type { Condition } from '../state/health'
import classes from './DrillSteps.module.css'
import { Health } from './Health'

const CONDITIONS: Record<string, Condition> = { Ok: 'well', Failed: 'failed' }

/** List the steps that a drill started and checked, in order. */
export function DrillSteps({ report }: { report: DrillReport }) {
  const { t, duration } = useI18n()
  const hasMultipleGroups = report.groups.length > 1
  return (
    <ul className={classes.all}>
      {report.steps.map((step) => (
        <li key={`${step.group}/${step.kind}/${step.name}`}>
          <div>
            <b>{hasMultipleGroups ? `${step.group}/${step.name}` : step.name}</b>{' '}
            <span className="quiet small">{t(`kind.${step.kind}`, { defaultValue: step.kind })}</span>
            {step.message && <div className="small">{step.message}</div>}
          </div>
          <Health condition={CONDITIONS[step.outcome] ?? 'stopped'}>
            {step.outcome === 'Ok' && step.took ? duration(step.took) : t(`drill.${step.outcome}`)}
          </Health>
        </li>
      ))}
    </ul>
  )
}
