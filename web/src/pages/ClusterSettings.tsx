import { Alert, Button, Menu } from '@mantine/core'
import Add from '@tabler/icons-react/icons/IconPlus'
import { useState } from 'react'
import { Link } from 'wouter'
import { Missing } from '../components/NotFound'
import { Head } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { History } from '../form/ChangeHistory'
import { useDraft } from '../form/draft'
import { Text } from '../form/ManifestPreview'
import { keyOf, manifest } from '../form/manifests'
import { ObjectForm } from '../form/ObjectForm'
import { type Faults, Review } from '../form/Review'
import { useWords } from '../i18n/format'
import { useCluster } from '../state/liveStore'
import { toCluster } from '../state/url'
import classes from './settings/Settings.module.css'

/** Settings that concern every group: times, and how a lost node is switched off. */
export default function ClusterSettings({ cluster: id }: { cluster: string }) {
  const { t, said } = useWords()
  const cluster = useCluster(id)
  const draft = useDraft(id, '')
  const [faults, setFaults] = useState<Faults>(new Map())
  if (!cluster) return <Missing what={id} />
  const members = [...cluster.nodes.values()].filter((one) => one.role !== 'Witness').map((one) => one.name)
  const own = draft.items.find((one) => one.kind === 'Cluster')
  const fencing = draft.items.filter((one) => one.kind === 'Fencing')
  const without = members.filter((name) => !fencing.some((one) => one.metadata.name === name)).sort()
  const form = { draft, faults, members, inventories: [], commands: true }
  return (
    <div className="stack">
      <Head
        cluster={cluster}
        title={t('settings.title', { name: cluster.name })}
        actions={
          <Button component={Link} href={toCluster(id)} variant="default">
            {t('settings.toCluster')}
          </Button>
        }
      />
      {draft.trouble && <Alert color="red">{said(draft.trouble)}</Alert>}
      {own && (
        <div className={classes.columns}>
          <div className="stack">
            <Panel title={t('settings.times')}>
              <ObjectForm {...form} one={own} put={(next) => draft.put(next)} />
            </Panel>
            <Panel
              title={t('settings.fencing')}
              aside={
                without.length > 0 && (
                  <Menu position="bottom-end">
                    <Menu.Target>
                      <Button size="compact-sm" variant="light" leftSection={<Add size={14} />}>
                        {t('settings.add')}
                      </Button>
                    </Menu.Target>
                    <Menu.Dropdown>
                      {without.map((name) => (
                        <Menu.Item
                          key={name}
                          onClick={() => draft.put(manifest('Fencing', name, { agent: 'fence_ipmilan' }))}
                        >
                          {name}
                        </Menu.Item>
                      ))}
                    </Menu.Dropdown>
                  </Menu>
                )
              }
            >
              {!fencing.length && <p className="quiet small">{t('settings.noFencing')}</p>}
              <ul className={classes.monitors}>
                {fencing.map((one) => (
                  <li key={keyOf(one)} className={classes.body}>
                    <div className="row apart">
                      <b>{one.metadata.name}</b>
                      <Button
                        size="compact-sm"
                        color="red"
                        variant="subtle"
                        onClick={() => draft.set(draft.items.filter((other) => other !== one))}
                      >
                        {t('settings.remove')}
                      </Button>
                    </div>
                    <ObjectForm {...form} one={one} put={(next) => draft.put(next)} />
                  </li>
                ))}
              </ul>
            </Panel>
            <Review draft={draft} active="" show={setFaults} />
          </div>
          <div className="stack">
            <Text items={draft.items} />
            <History draft={draft} />
          </div>
        </div>
      )}
    </div>
  )
}
