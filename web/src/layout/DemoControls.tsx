// Of the demo: plugs to pull, and what a client of the service sees meanwhile.
import { Button } from '@mantine/core'
import Plug from '@tabler/icons-react/icons/IconPlug'
import Unplugged from '@tabler/icons-react/icons/IconPlugX'
import { useState } from 'react'
import { ask, Refused } from '../api/client'
import { Demo } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { usePicture } from '../state/liveStore'
import classes from './DemoControls.module.css'

export function Stage() {
  const { t, duration, said } = useWords()
  const { stage } = usePicture()
  const [trouble, setTrouble] = useState('')
  if (!stage) return null
  const power = (machine: string, on: boolean) =>
    ask(Demo.method.power, { machine, on }).then(
      () => setTrouble(''),
      (error: unknown) => setTrouble(error instanceof Refused ? error.message : String(error)),
    )
  const machines = Object.entries(stage.machines).sort()
  return (
    <section className={classes.stage} aria-label={t('stage.title')}>
      <div className={classes.machines}>
        <strong>{t('stage.title')}</strong>
        {machines.map(([machine, on]) => (
          <Button
            key={machine}
            size="compact-md"
            variant={on ? 'default' : 'filled'}
            color={on ? undefined : 'red'}
            leftSection={on ? <Plug size={16} /> : <Unplugged size={16} />}
            onClick={() => power(machine, !on)}
          >
            {t(on ? 'stage.pull' : 'stage.plug', { machine })}
          </Button>
        ))}
      </div>
      <p className={classes.client} data-health={stage.silent ? 'failed' : 'well'}>
        <span className={classes.dot} />
        <span>
          {t(stage.silent ? 'stage.silent' : 'stage.answers', {
            service: stage.service,
            for: duration(stage.silent),
          })}
          {stage.outage && !stage.silent && <b> {t('stage.outage', { for: duration(stage.outage) })}</b>}
        </span>
      </p>
      {trouble && <p role="alert">{said(trouble)}</p>}
    </section>
  )
}
