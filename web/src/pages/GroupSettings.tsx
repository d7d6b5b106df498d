import { Alert, Button } from '@mantine/core'
import IconSitemap from '@tabler/icons-react/icons/IconSitemap'
import { Link } from 'wouter'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { useDraft } from '../form/draft'
import type { Faults } from '../form/faults'
import { ManifestPreview } from '../form/ManifestPreview'
import type { Manifest } from '../form/manifests'
import { getEligibleNodes } from '../form/nodes'
import { DisplayNameInput, ObjectForm, type ObjectFormProps, Summary } from '../form/ObjectForm'
import { useInventories } from '../form/suggestions'
import { useI18n } from '../i18n/format'
import { displayName } from '../state/displayName'
import { useCluster } from '../state/liveStore'
import { usePermissions } from '../state/permissions'
import { flowPath, groupPath } from '../state/url'
import { AddParts } from './settings/AddParts'
import { AddressSettings } from './settings/AddressSettings'
import { ModuleSettings } from './settings/ModuleSettings'
import { MonitorSettings } from './settings/MonitorSettings'
import { RemoveGroup } from './settings/RemoveGroup'
import { type SettingsTab, SettingsTabs } from './settings/SettingsTabs'

/** Render the settings of a group and its monitors. Its resources are edited in the flow editor. */
export default function GroupSettings({ cluster: id, group: name }: { cluster: string; group: string }) {
  const { t } = useI18n()
  const cluster = useCluster(id)
  const permissions = usePermissions(id, name)
  const draft = useDraft(id, name)
  const members = getEligibleNodes(cluster)
  const inventories = useInventories(id, members)
  const group = draft.items.find((item) => item.kind === 'Group')
  if (!cluster || (draft.original && !group)) return <NotFound name={name} />
  const active = cluster.groups.get(name)?.view?.active ?? ''
  const formProps = { draft, members, inventories, canEditCommands: permissions.administer }
  const getTabs = (manifest: Manifest): SettingsTab[] => {
    const renderSection = (title: string, faults: Faults, section: ObjectFormProps['section']) => (
      <Panel title={t(`settings.${title}`)}>
        <ObjectForm {...formProps} {...{ manifest, faults, section }} onChange={draft.put} />
      </Panel>
    )
    const isFarm = manifest.spec.mode === 'Farm'
    const tabs: (SettingsTab | false)[] = [
      {
        name: 'general',
        fields: /^Group (metadata|spec\.(nodes|needs|farm|placement))/,
        render: (faults) => (
          <>
            <Panel title={t('settings.name')}>
              <DisplayNameInput manifest={manifest} onChange={draft.put} />
            </Panel>
            <AddressSettings cluster={cluster} draft={draft} />
            {renderSection('nodes', faults, { path: 'spec', fields: isFarm ? ['nodes', 'farm'] : ['nodes'] })}
            {renderSection('dependencies', faults, {
              path: 'spec',
              fields: isFarm ? ['needs'] : ['needs', 'placement'],
            })}
            <p className="quiet small">{t('settings.resourcesHint')}</p>
          </>
        ),
      },
      {
        name: 'failover',
        fields: /^Group spec\.(failover|network)/,
        render: (faults) => (
          <>
            {renderSection('afterFailure', faults, { path: 'spec.failover' })}
            {renderSection('network', faults, { path: 'spec.network' })}
          </>
        ),
      },
      {
        name: 'monitors',
        fields: /^Monitor /,
        render: (faults) => <MonitorSettings formProps={{ ...formProps, faults }} active={active} />,
      },
      {
        name: 'drills',
        fields: /^Group spec\.drill/,
        render: (faults) => renderSection('tab_drills', faults, { path: 'spec', fields: ['drill'] }),
      },
      !isFarm && {
        name: 'parts',
        render: () => <AddParts cluster={cluster} draft={draft} group={manifest} />,
      },
      !!manifest.spec.module?.name && {
        name: 'module',
        render: () => <ModuleSettings cluster={cluster} draft={draft} group={manifest} />,
      },
      { name: 'manifest', render: () => <ManifestPreview items={draft.items} /> },
      { name: 'remove', render: () => <RemoveGroup cluster={cluster} draft={draft} /> },
    ]
    return tabs.filter((tab) => tab !== false)
  }
  return (
    <div className="stack">
      <PageHeader
        cluster={cluster}
        title={t('settings.title', { name: displayName(name, cluster.groups.get(name)?.labels) })}
        actions={
          <div className="row wrap">
            <Button
              component={Link}
              href={flowPath(id, name)}
              variant="default"
              leftSection={<IconSitemap size={18} />}
            >
              {t('settings.flow')}
            </Button>
            <Button component={Link} href={groupPath(id, name)} variant="default">
              {t('settings.back')}
            </Button>
          </div>
        }
      />
      {draft.error && <Alert color="red">{draft.error}</Alert>}
      {group && (
        <SettingsTabs
          draft={draft}
          active={active}
          tabs={getTabs(group)}
          aside={
            <Panel title={t('settings.summary')}>
              <Summary manifest={group} />
            </Panel>
          }
        />
      )}
    </div>
  )
}
