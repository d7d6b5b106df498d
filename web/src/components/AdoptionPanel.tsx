import { Alert } from '@mantine/core'
import type { AdoptionView } from '../generated/hasys/v1/api_pb'
import { useI18n } from '../i18n/format'
import { getHandoverPhases, getProductName } from '../state/adoption'
import { Health } from './Health'
import { Panel } from './Panel'
import { ShellCommand } from './ShellCommand'

/** Show how far a handover from or to another cluster manager has got, and the command for the next step. */
export function AdoptionPanel({ adoption }: { adoption: AdoptionView }) {
  const { t, time } = useI18n()
  const { phase, failure, obstacle, pendingNodes } = adoption
  const product = getProductName(adoption.product)
  const phases = getHandoverPhases(phase)
  const getStepState = (index: number) => {
    const current = phases.indexOf(phase)
    // A rollback skips the steps that have nothing to undo, so they are not shown as done.
    if (index < current) return failure ? undefined : (['well', 'done'] as const)
    if (index > current) return ['stopped', 'pending'] as const
    return obstacle ? (['degraded', 'retrying'] as const) : (['moving', 'running'] as const)
  }
  return (
    <Panel title={t('adoption.title', { product })}>
      <div className="stack">
        <p aria-live="polite">
          {t(`adoption.state${phase}`, { product, time: time(adoption.since), defaultValue: phase })}
        </p>
        {failure && (
          <Alert color="yellow" title={t('adoption.abandoned')}>
            {failure}
          </Alert>
        )}
        {phases.length > 0 && (
          <ol className="stack" aria-label={t('adoption.steps')}>
            {phases.map((name, index) => {
              const state = getStepState(index)
              return (
                state && (
                  <li key={name} className="row wrap" aria-current={name === phase ? 'step' : undefined}>
                    <Health condition={state[0]}>{t(`adoption.${state[1]}`)}</Health>
                    {t(`adoption.step${name}`, { product })}
                  </li>
                )
              )
            })}
          </ol>
        )}
        {obstacle && (
          <Alert color="red" title={t('adoption.obstacle')}>
            {obstacle}
          </Alert>
        )}
        {pendingNodes.length > 0 && <p>{t('adoption.waitingFor', { nodes: pendingNodes.join(', ') })}</p>}
        {!phases.length && (
          <div>
            <p className="small">
              {t(phase === 'Adopted' ? 'adoption.revertHint' : 'adoption.cleanUpHint', { product })}
            </p>
            <ShellCommand text={`hasys protect --from ${adoption.product} --undo`} />
          </div>
        )}
      </div>
    </Panel>
  )
}
