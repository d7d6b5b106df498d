import { Button, UnstyledButton } from '@mantine/core'
import Down from '@tabler/icons-react/icons/IconChevronDown'
import Up from '@tabler/icons-react/icons/IconChevronUp'
import Add from '@tabler/icons-react/icons/IconPlus'
import { useState } from 'react'
import { Panel } from '../../components/Panel'
import { TryMonitor } from '../../components/TryMonitor'
import { useNames } from '../../form/labels'
import { freeName, keyOf, manifest } from '../../form/manifests'
import { ObjectForm, type ObjectFormProps } from '../../form/ObjectForm'
import { SPECS, unionsOf } from '../../form/schema'
import { sentencesOf } from '../../form/summary'
import { useWords } from '../../i18n/format'
import { looksOn } from '../../state/monitors'
import classes from './Settings.module.css'

interface MonitorsProps {
  form: Omit<ObjectFormProps, 'one' | 'put'>
  /** Node that has the group now. */
  active: string
}

/** What is watched beside the steps, one below the other; one is open. */
export function Monitors({ form, active }: MonitorsProps) {
  const { t } = useWords()
  const { name } = useNames()
  const { draft, faults } = form
  const [open, setOpen] = useState(-1)
  const monitors = draft.items.filter((one) => one.kind === 'Monitor')
  const group = draft.items.find((one) => one.kind === 'Group')
  const nodes: string[] = (group?.spec.nodes ?? []).map((node: { name: string }) => node.name)
  const add = () => {
    const fresh = manifest('Monitor', freeName('monitor', draft.items), { http: { url: '' } }, draft.group)
    draft.set([...draft.items, fresh])
    setOpen(monitors.length)
  }
  return (
    <Panel
      title={t('settings.monitors')}
      aside={
        <Button size="compact-sm" variant="light" leftSection={<Add size={14} />} onClick={add}>
          {t('settings.add')}
        </Button>
      }
    >
      {!monitors.length && <p className="quiet small">{t('monitor.none')}</p>}
      <ul className={classes.monitors}>
        {monitors.map((one, index) => {
          const watches = watchedBy(one.spec)
          const wrong = faults.has(keyOf(one))
          const opened = index === open
          return (
            // biome-ignore lint/suspicious/noArrayIndexKey: a name may be typed anew, and the form must stay
            <li key={index}>
              <UnstyledButton
                className={classes.head}
                aria-expanded={opened}
                onClick={() => setOpen(opened ? -1 : index)}
              >
                <span>
                  <b className={wrong ? 'warn' : undefined}>{one.metadata.name}</b>{' '}
                  <span className="quiet small">{watches && name(watches)}</span>
                  {!opened && <span className="small quiet"> · {sentencesOf(one, t)[0]}</span>}
                </span>
                {opened ? <Up size={18} /> : <Down size={18} />}
              </UnstyledButton>
              {opened && (
                <div className={classes.body}>
                  <ObjectForm {...form} one={one} put={(next) => draft.put(next, one)} />
                  <div style={{ marginTop: 12 }}>
                    <TryMonitor
                      cluster={draft.cluster}
                      group={draft.group}
                      name={one.metadata.name}
                      nodes={looksOn(one.spec.on, nodes, active)}
                      given={one}
                    />
                  </div>
                  <Button
                    mt="sm"
                    size="compact-sm"
                    color="red"
                    variant="subtle"
                    onClick={() => {
                      draft.set(draft.items.filter((other) => other !== one))
                      setOpen(-1)
                    }}
                  >
                    {t('settings.remove')}
                  </Button>
                </div>
              )}
            </li>
          )
        })}
      </ul>
    </Panel>
  )
}

/** The field that says what is watched. */
function watchedBy(spec: object): string | undefined {
  const message = SPECS.get('Monitor')
  const names = message ? (unionsOf(message)[0]?.names ?? []) : []
  return names.find((name) => name in spec)
}
