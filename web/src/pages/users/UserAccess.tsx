import { Button } from '@mantine/core'
import type { Person } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { type AccessSummary, summarizeAccess } from '../../state/access'
import { useSnapshot } from '../../state/liveStore'

/** Show a user's role in each cluster. Where the user has none, offer to grant one. */
export function UserAccess({ user, onGrant }: { user: Person; onGrant: (cluster: string) => void }) {
  const { t } = useI18n()
  const { clusters } = useSnapshot()
  const describeRoles = (summary: AccessSummary) =>
    [
      summary.role && t(`users.role${summary.role}`),
      ...summary.groups.map(([group, role]) => t('users.inGroup', { group, role: t(`users.role${role}`) })),
    ]
      .filter(Boolean)
      .join(', ')
  return (
    <ul className="small">
      {summarizeAccess(user.standings).map((summary) => {
        const withoutAccess = summary.clusters.find((cluster) => cluster.access)
        return (
          <li key={summary.clusters[0]?.cluster} className="row wrap" style={{ marginTop: 4 }}>
            <span className="quiet">
              {summary.clusters.map(({ cluster }) => clusters.get(cluster)?.name ?? cluster).join(', ')}
            </span>
            <span className={withoutAccess ? 'warn' : undefined}>
              {describeRoles(summary) || t('users.none')}
            </span>
            {withoutAccess && (
              <Button size="compact-xs" variant="default" onClick={() => onGrant(withoutAccess.cluster)}>
                {t('roles.grant')}
              </Button>
            )}
          </li>
        )
      })}
    </ul>
  )
}
