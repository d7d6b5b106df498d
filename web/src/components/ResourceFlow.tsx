import { UnstyledButton } from '@mantine/core'
import IconChevronRight from '@tabler/icons-react/icons/IconChevronRight'
import { Fragment, useState } from 'react'
import type { GroupView, ResourceView } from '../generated/hasys/v1/api_pb'
import type { Event } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import { displayName } from '../state/displayName'
import { computeLayers } from '../state/flow'
import type { Condition } from '../state/health'
import type { Resource } from '../state/objects'
import type { Cluster } from '../state/snapshot'
import { HealthIcon } from './Health'
import classes from './ResourceFlow.module.css'
import { RestartButton } from './RestartButton'

const CONDITIONS: Record<string, Condition> = {
  Running: 'well',
  Starting: 'moving',
  Stopping: 'moving',
  Failed: 'failed',
  Stopped: 'stopped',
}

interface ResourceFlowProps {
  /** If given, the selected program can be restarted. */
  cluster?: Cluster
  view: GroupView
  resources: readonly Resource[]
  /** The events, newest first. They provide the start duration of each step. */
  events: readonly Event[]
}

/**
 * Show the steps of a group in start order with their current state, and the details of the selected step.
 */
export function ResourceFlow({ cluster, view, resources, events }: ResourceFlowProps) {
  const { t, translateLabel } = useI18n()
  const [selected, setSelected] = useState('')
  const steps = view.resources.map((resource) => {
    const stored = resources.find((other) => other.name === resource.name)
    return { name: resource.name, after: stored?.after ?? [], view: resource, stored }
  })
  const expanded =
    steps.find((step) => step.name === selected) ?? steps.find((step) => step.view.state === 'Failed')
  if (!steps.length) return <p className="quiet small">{t('group.noSteps')}</p>
  return (
    <>
      <div className={classes.flow}>
        {(resources.length ? computeLayers(steps) : steps.map((step) => [step])).map((layer, index) => (
          <Fragment key={layer[0]?.name}>
            {index > 0 && <IconChevronRight size={18} className={classes.arrow} aria-hidden />}
            <div className={classes.layer}>
              {layer.map((step) => (
                <UnstyledButton
                  key={step.name}
                  className={classes.step}
                  data-health={CONDITIONS[step.view.state] ?? 'silent'}
                  aria-pressed={step === expanded}
                  onClick={() => setSelected(step.name)}
                >
                  <HealthIcon condition={CONDITIONS[step.view.state] ?? 'silent'} />
                  <span>
                    <b>{displayName(step.name, step.stored?.labels)}</b>
                    <span className="quiet small">
                      {t(`kind.${step.view.kind}`, { defaultValue: step.view.kind })} ·{' '}
                      {translateLabel(step.view.state)}
                    </span>
                  </span>
                </UnstyledButton>
              ))}
            </div>
          </Fragment>
        ))}
      </div>
      {expanded && <StepDetails view={expanded.view} stored={expanded.stored} events={events} />}
      {cluster && <RestartButton cluster={cluster} view={view} step={expanded?.name ?? ''} />}
    </>
  )
}

function StepDetails({
  view,
  stored,
  events,
}: {
  view: ResourceView
  stored?: Resource
  events: readonly Event[]
}) {
  const { t, time, duration } = useI18n()
  const status = stored?.status
  const started = events.find(
    (event) => event.reason === 'ResourceStarted' && event.regarding?.name === view.name,
  )
  const facts = [
    stored?.after.length ? t('step.after', { names: stored.after.join(', ') }) : '',
    status?.since ? t('step.since', { time: time(status.since) }) : '',
    started?.duration ? t('step.took', { time: duration(started.duration) }) : '',
    status?.exited ? t('step.exit', { code: status.exitCode }) : '',
    status?.restarts ? t('step.restarts', { count: status.restarts }) : '',
  ].filter(Boolean)
  return (
    <div className={classes.details} aria-live="polite">
      <b>{view.name}</b> {facts.length > 0 && <span className="quiet">{facts.join(' · ')}</span>}
      {view.message && <p>{view.message}</p>}
      {status?.output && <pre className={classes.output}>{status.output.trimEnd()}</pre>}
    </div>
  )
}
