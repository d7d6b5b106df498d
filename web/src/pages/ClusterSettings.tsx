import { Alert, Button, Menu } from '@mantine/core'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import { Link } from 'wouter'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { useDraft } from '../form/draft'
import type { Faults } from '../form/faults'
import { ManifestPreview } from '../form/ManifestPreview'
import { createManifest, getManifestKey } from '../form/manifests'
import { getEligibleNodes } from '../form/nodes'
import { ObjectForm } from '../form/ObjectForm'
import { useI18n } from '../i18n/format'
import { useCluster } from '../state/liveStore'
import { clusterPath } from '../state/url'
import PolicyChange from './servers/PolicyChange'
import { NodeSettings } from './settings/NodeSettings'
import classes from './settings/Settings.module.css'
import { SettingsTabs } from './settings/SettingsTabs'

/** Render the cluster-wide settings: timing, the fencing of lost nodes, and the nodes' own settings. */
export default function ClusterSettings({ cluster: id }: { cluster: string }) {
  const { t } = useI18n()
  const cluster = useCluster(id)
  const draft = useDraft(id, '')
  if (!cluster) return <NotFound name={id} />
  const members = getEligibleNodes(cluster)
  const clusterManifest = draft.items.find((item) => item.kind === 'Cluster')
  const fencing = draft.items.filter((item) => item.kind === 'Fencing')
  const unfencedNodes = members.filter((name) => !fencing.some((item) => item.metadata.name === name)).sort()
  const formProps = { draft, members, inventories: [], canEditCommands: true }
  const renderFencing = (faults: Faults) => (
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
                  onClick={() => draft.put(createManifest('Fencing', name, { agent: 'fence_ipmilan' }))}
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
            <ObjectForm {...formProps} faults={faults} manifest={item} onChange={(next) => draft.put(next)} />
          </li>
        ))}
      </ul>
    </Panel>
  )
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
      <PolicyChange cluster={cluster} />
      {clusterManifest && (
        <SettingsTabs
          draft={draft}
          active=""
          tabs={[
            {
              name: 'detection',
              fields: /^Cluster /,
              render: (faults) => (
                <Panel title={t('settings.tab_detection')}>
                  <ObjectForm
                    {...formProps}
                    faults={faults}
                    manifest={clusterManifest}
                    onChange={draft.put}
                  />
                </Panel>
              ),
            },
            { name: 'fencing', fields: /^Fencing /, render: renderFencing },
            { name: 'nodes', render: () => <NodeSettings cluster={cluster} /> },
            { name: 'manifest', render: () => <ManifestPreview items={draft.items} /> },
          ]}
        />
      )}
    </div>
  )
}
