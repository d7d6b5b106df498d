import { Alert, Button } from '@mantine/core'
import Flow from '@tabler/icons-react/icons/IconSitemap'
import { useState } from 'react'
import { Link } from 'wouter'
import { DeleteGroup } from '../components/DeleteGroup'
import { Missing } from '../components/NotFound'
import { Head } from '../components/PageHeader'
import { Panel } from '../components/Panel'
import { History } from '../form/ChangeHistory'
import { useDraft } from '../form/draft'
import { Text } from '../form/ManifestPreview'
import { ObjectForm } from '../form/ObjectForm'
import { type Faults, Review } from '../form/Review'
import { useInventories } from '../form/suggestions'
import { useWords } from '../i18n/format'
import { useCluster } from '../state/liveStore'
import { useRights } from '../state/permissions'
import { toFlow, toGroup } from '../state/url'
import { Monitors } from './settings/MonitorSettings'
import classes from './settings/Settings.module.css'

/** Settings of a group and of what watches it. What it runs has a page of its own. */
export default function Settings({ cluster: id, group: name }: { cluster: string; group: string }) {
  const { t, said } = useWords()
  const cluster = useCluster(id)
  const rights = useRights(id, name)
  const draft = useDraft(id, name)
  const [faults, setFaults] = useState<Faults>(new Map())
  const members = [...(cluster?.nodes.values() ?? [])]
    .filter((one) => one.role !== 'Witness')
    .map((one) => one.name)
  const inventories = useInventories(id, members)
  const group = draft.items.find((one) => one.kind === 'Group')
  if (!cluster || (draft.before && !group)) return <Missing what={name} />
  const form = { draft, faults, members, inventories, commands: rights.administrate }
  return (
    <div className="stack">
      <Head
        cluster={cluster}
        title={t('settings.title', { name })}
        actions={
          <div className="row">
            <Button
              component={Link}
              href={toFlow(id, name)}
              variant="default"
              leftSection={<Flow size={18} />}
            >
              {t('settings.flow')}
            </Button>
            <Button component={Link} href={toGroup(id, name)} variant="default">
              {t('settings.back')}
            </Button>
          </div>
        }
      />
      {draft.trouble && <Alert color="red">{said(draft.trouble)}</Alert>}
      {group && (
        <div className={classes.columns}>
          <div className="stack">
            <Panel title={t('settings.group')}>
              <ObjectForm {...form} one={group} put={(next) => draft.put(next)} />
            </Panel>
            <Monitors form={form} active={cluster.groups.get(name)?.view?.active ?? ''} />
            <Review draft={draft} active={cluster.groups.get(name)?.view?.active ?? ''} show={setFaults} />
          </div>
          <div className="stack">
            <Text items={draft.items} />
            <History draft={draft} />
            <DeleteGroup cluster={id} name={name} allowed={rights.edit} />
          </div>
        </div>
      )}
    </div>
  )
}
