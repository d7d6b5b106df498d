import { Alert, Button } from '@mantine/core'
import IconSitemap from '@tabler/icons-react/icons/IconSitemap'
import { useState } from 'react'
import { Link } from 'wouter'
import { DeleteGroup } from '../components/DeleteGroup'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { ChangeHistory } from '../form/ChangeHistory'
import { useDraft } from '../form/draft'
import { ManifestPreview } from '../form/ManifestPreview'
import { ObjectForm } from '../form/ObjectForm'
import { type Faults, Review } from '../form/Review'
import { useInventories } from '../form/suggestions'
import { useI18n } from '../i18n/format'
import { useCluster } from '../state/liveStore'
import { usePermissions } from '../state/permissions'
import { flowPath, groupPath } from '../state/url'
import { MonitorSettings } from './settings/MonitorSettings'
import classes from './settings/Settings.module.css'

/** Render the settings of a group and its monitors. Its resources are edited in the flow editor. */
export default function GroupSettings({ cluster: id, group: name }: { cluster: string; group: string }) {
  const { t } = useI18n()
  const cluster = useCluster(id)
  const permissions = usePermissions(id, name)
  const draft = useDraft(id, name)
  const [faults, setFaults] = useState<Faults>(new Map())
  const members = [...(cluster?.nodes.values() ?? [])]
    .filter((node) => node.role !== 'Witness')
    .map((node) => node.name)
  const inventories = useInventories(id, members)
  const group = draft.items.find((item) => item.kind === 'Group')
  if (!cluster || (draft.original && !group)) return <NotFound name={name} />
  const formProps = { draft, faults, members, inventories, canEditCommands: permissions.administer }
  return (
    <div className="stack">
      <PageHeader
        cluster={cluster}
        title={t('settings.title', { name })}
        actions={
          <div className="row">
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
        <div className={classes.columns}>
          <div className="stack">
            <Panel title={t('settings.group')}>
              <ObjectForm {...formProps} manifest={group} onChange={(next) => draft.put(next)} />
            </Panel>
            <MonitorSettings formProps={formProps} active={cluster.groups.get(name)?.view?.active ?? ''} />
            <Review
              draft={draft}
              active={cluster.groups.get(name)?.view?.active ?? ''}
              onFaults={setFaults}
            />
          </div>
          <div className="stack">
            <ManifestPreview items={draft.items} />
            <ChangeHistory draft={draft} />
            <DeleteGroup cluster={id} name={name} allowed={permissions.edit} />
          </div>
        </div>
      )}
    </div>
  )
}
