// The controls of the demo: they power machines off and on, and show what a client of the service sees
// meanwhile.
import { Button } from '@mantine/core'
import IconPlug from '@tabler/icons-react/icons/IconPlug'
import IconPlugX from '@tabler/icons-react/icons/IconPlugX'
import { useState } from 'react'
import { ApiError, rpc } from '../api/client'
import { Demo } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { useSnapshot } from '../state/liveStore'
import classes from './DemoControls.module.css'

export function DemoControls() {
  const { t, duration } = useI18n()
  const { demo } = useSnapshot()
  const [errorMessage, setErrorMessage] = useState('')
  if (!demo) return null
  const setPower = (machine: string, on: boolean) =>
    rpc(Demo.method.power, { machine, on }).then(
      () => setErrorMessage(''),
      (error: unknown) => setErrorMessage(error instanceof ApiError ? error.message : String(error)),
    )
  const machines = Object.entries(demo.machines).sort()
  return (
    <section className={classes.stage} aria-label={t('demo.title')}>
      <div className={classes.machines}>
        <strong>{t('demo.title')}</strong>
        {machines.map(([machine, on]) => (
          <Button
            key={machine}
            size="compact-md"
            variant={on ? 'default' : 'filled'}
            color={on ? undefined : 'red'}
            leftSection={on ? <IconPlug size={16} /> : <IconPlugX size={16} />}
            onClick={() => setPower(machine, !on)}
          >
            {t(on ? 'demo.pull' : 'demo.plug', { machine })}
          </Button>
        ))}
      </div>
      <p className={classes.client} data-health={demo.silent ? 'failed' : 'well'}>
        <span className={classes.dot} />
        <span>
          {t(demo.silent ? 'demo.noResponse' : 'demo.responding', {
            service: demo.service,
            for: duration(demo.silent),
          })}
          {demo.outage && !demo.silent && <b> {t('demo.outage', { for: duration(demo.outage) })}</b>}
        </span>
      </p>
      {errorMessage && <p role="alert">{errorMessage}</p>}
    </section>
  )
}
