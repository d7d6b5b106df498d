import { Alert, Button, Menu } from '@mantine/core'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import { useState } from 'react'
import { Link } from 'wouter'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { ChangeHistory } from '../form/ChangeHistory'
import { useDraft } from '../form/draft'
import { ManifestPreview } from '../form/ManifestPreview'
import { createManifest, getManifestKey } from '../form/manifests'
import { ObjectForm } from '../form/ObjectForm'
import { type Faults, Review } from '../form/Review'
import { useI18n } from '../i18n/format'
import { useCluster } from '../state/liveStore'
import { clusterPath } from '../state/url'
import classes from './settings/Settings.module.css'

/** Render the cluster-wide settings: timing, and the fencing of lost nodes. */
export default function ClusterSettings({ cluster: id }: { cluster: string }) {
  const { t } = useI18n()
  const cluster = useCluster(id)
  const draft = useDraft(id, '')
  const [faults, setFaults] = useState<Faults>(new Map())
  if (!cluster) return <NotFound name={id} />
  const members = [...cluster.nodes.values()]
    .filter((node) => node.role !== 'Witness')
    .map((node) => node.name)
  const clusterManifest = draft.items.find((item) => item.kind === 'Cluster')
  const fencing = draft.items.filter((item) => item.kind === 'Fencing')
  const unfencedNodes = members.filter((name) => !fencing.some((item) => item.metadata.name === name)).sort()
  const formProps = { draft, faults, members, inventories: [], canEditCommands: true }
  return (
    <div className="stack">
      <PageHeader
        cluster={cluster}
        title={t('settings.title', { name: cluster.name })}
        actions={
          <Button component={Link} href={clusterPath(id)} variant="default">
            {t('settings.toCluster')}
          </Button>
        }
      />
      {draft.error && <Alert color="red">{draft.error}</Alert>}
      {clusterManifest && (
        <div className={classes.columns}>
          <div className="stack">
            <Panel title={t('settings.times')}>
              <ObjectForm {...formProps} manifest={clusterManifest} onChange={(next) => draft.put(next)} />
            </Panel>
            <Panel
              title={t('settings.fencing')}
              aside={
                unfencedNodes.length > 0 && (
                  <Menu position="bottom-end">
                    <Menu.Target>
                      <Button size="compact-sm" variant="light" leftSection={<IconPlus size={14} />}>
                        {t('settings.add')}
                      </Button>
                    </Menu.Target>
                    <Menu.Dropdown>
                      {unfencedNodes.map((name) => (
                        <Menu.Item
                          key={name}
                          onClick={() =>
                            draft.put(createManifest('Fencing', name, { agent: 'fence_ipmilan' }))
                          }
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
                {fencing.map((item) => (
                  <li key={getManifestKey(item)} className={classes.body}>
                    <div className="row apart">
                      <b>{item.metadata.name}</b>
                      <Button
                        size="compact-sm"
                        color="red"
                        variant="subtle"
                        onClick={() => draft.set(draft.items.filter((other) => other !== item))}
                      >
                        {t('settings.remove')}
                      </Button>
                    </div>
                    <ObjectForm {...formProps} manifest={item} onChange={(next) => draft.put(next)} />
                  </li>
                ))}
              </ul>
            </Panel>
            <Review draft={draft} active="" onFaults={setFaults} />
          </div>
          <div className="stack">
            <ManifestPreview items={draft.items} />
            <ChangeHistory draft={draft} />
          </div>
        </div>
      )}
    </div>
  )
}
