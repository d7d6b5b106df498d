import { Button, UnstyledButton } from '@mantine/core'
import IconChevronDown from '@tabler/icons-react/icons/IconChevronDown'
import IconChevronUp from '@tabler/icons-react/icons/IconChevronUp'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import { useState } from 'react'
import { Panel } from '../../components/Panel'
import { TryMonitor } from '../../components/TryMonitor'
import { useFieldLabels } from '../../form/labels'
import { createManifest, findUnusedName, getManifestKey } from '../../form/manifests'
import { ObjectForm, type ObjectFormProps } from '../../form/ObjectForm'
import { getUnions, SPECS } from '../../form/schema'
import { summarizeManifest } from '../../form/summary'
import { useI18n } from '../../i18n/format'
import { getMonitorNodes } from '../../state/monitors'
import classes from './Settings.module.css'

interface MonitorSettingsProps {
  formProps: Omit<ObjectFormProps, 'manifest' | 'onChange'>
  /** The node that currently runs the group. */
  active: string
}

/** List the monitors of a group as an accordion, with at most one expanded. */
export function MonitorSettings({ formProps, active }: MonitorSettingsProps) {
  const { t } = useI18n()
  const { getLabel } = useFieldLabels()
  const { draft, faults } = formProps
  const [openIndex, setOpenIndex] = useState(-1)
  const monitors = draft.items.filter((item) => item.kind === 'Monitor')
  const group = draft.items.find((item) => item.kind === 'Group')
  const nodes: string[] = (group?.spec.nodes ?? []).map((node: { name: string }) => node.name)
  const addMonitor = () => {
    const newMonitor = createManifest(
      'Monitor',
      findUnusedName('monitor', draft.items),
      { http: { url: '' } },
      draft.group,
    )
    draft.set([...draft.items, newMonitor])
    setOpenIndex(monitors.length)
  }
  return (
    <Panel
      title={t('settings.monitors')}
      aside={
        <Button size="compact-sm" variant="light" leftSection={<IconPlus size={14} />} onClick={addMonitor}>
          {t('settings.add')}
        </Button>
      }
    >
      {!monitors.length && <p className="quiet small">{t('monitor.none')}</p>}
      <ul className={classes.monitors}>
        {monitors.map((monitor, index) => {
          const checkType = getCheckType(monitor.spec)
          const invalid = faults.has(getManifestKey(monitor))
          const opened = index === openIndex
          return (
            // biome-ignore lint/suspicious/noArrayIndexKey: the name is editable, and the form must stay mounted
            <li key={index}>
              <UnstyledButton
                className={classes.head}
                aria-expanded={opened}
                onClick={() => setOpenIndex(opened ? -1 : index)}
              >
                <span>
                  <b className={invalid ? 'warn' : undefined}>{monitor.metadata.name}</b>{' '}
                  <span className="quiet small">{checkType && getLabel('Monitor', `spec.${checkType}`)}</span>
                  {!opened && <span className="small quiet"> · {summarizeManifest(monitor, t)[0]}</span>}
                </span>
                {opened ? <IconChevronUp size={18} /> : <IconChevronDown size={18} />}
              </UnstyledButton>
              {opened && (
                <div className={classes.body}>
                  <ObjectForm
                    {...formProps}
                    manifest={monitor}
                    onChange={(next) => draft.put(next, monitor)}
                  />
                  <div style={{ marginTop: 12 }}>
                    <TryMonitor
                      cluster={draft.cluster}
                      group={draft.group}
                      name={monitor.metadata.name}
                      nodes={
                        monitor.spec.nodes?.length
                          ? monitor.spec.nodes
                          : getMonitorNodes(monitor.spec.on, nodes, active)
                      }
                      manifest={monitor}
                    />
                  </div>
                  <Button
                    mt="sm"
                    size="compact-sm"
                    color="red"
                    variant="subtle"
                    onClick={() => {
                      draft.set(draft.items.filter((other) => other !== monitor))
                      setOpenIndex(-1)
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

/** Return the name of the field that determines what the monitor checks. */
function getCheckType(spec: object): string | undefined {
  const message = SPECS.get('Monitor')
  const names = message ? (getUnions(message)[0]?.names ?? []) : []
  return names.find((name) => name in spec)
}
