import { Button } from '@mantine/core'
import { Link } from 'wouter'
import { ActionMenu } from '../../components/ActionMenu'
import { BackupSummary } from '../../components/BackupSummary'
import { Health } from '../../components/Health'
import { Panel } from '../../components/Panel'
import { useI18n } from '../../i18n/format'
import { getGroupActions } from '../../state/actions'
import { getActiveNodes } from '../../state/alerts'
import { displayName } from '../../state/displayName'
import { getGroupCondition } from '../../state/health'
import { usePermissions } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { groupPath } from '../../state/url'

/** Show the newly saved groups as they start, then offer a switchover to prove that they can move. */
export function CreatedGroups({ cluster, groups }: { cluster: Cluster; groups: readonly string[] }) {
  return groups.map((name) => <CreatedGroup key={name} cluster={cluster} name={name} />)
}

function CreatedGroup({ cluster, name }: { cluster: Cluster; name: string }) {
  const { t } = useI18n()
  const permissions = usePermissions(cluster.id, name)
  const view = cluster.groups.get(name)?.view
  const { reason = '', resources = [] } = view ?? {}
  const messages = resources
    .map(({ message }) => message)
    .filter((message) => message && !reason.includes(message))
  const switchoverActions = view ? getGroupActions(view).filter((action) => action.name === 'switchover') : []
  return (
    <Panel
      title={displayName(name, view?.labels)}
      aside={view && <Health condition={getGroupCondition(view)} />}
    >
      <div className="stack" aria-live="polite">
        <p>
          {view?.active
            ? t('new.runs', { node: getActiveNodes(view).join(', ') || view.active })
            : t('new.starting')}
        </p>
        {[reason, ...new Set(messages)].filter(Boolean).map((text) => (
          <p key={text} className="warn">
            {text}
          </p>
        ))}
        {switchoverActions.length > 0 && <p>{t('new.try')}</p>}
        <div className="row wrap">
          {switchoverActions.length > 0 && (
            <ActionMenu cluster={cluster} actions={switchoverActions} permissions={permissions} />
          )}
          <Button component={Link} href={groupPath(cluster.id, name)} variant="default">
            {t('new.viewGroup')}
          </Button>
        </div>
        {view && <BackupSummary cluster={cluster.id} view={view} />}
      </div>
    </Panel>
  )
}
