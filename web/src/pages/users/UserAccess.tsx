import { Button, Modal, Select } from '@mantine/core'
import { useState } from 'react'
import { CodeBlock } from '../../components/CodeBlock'
import type { Person, Standing } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { type AccessSummary, buildGrantCommand, ROLES, type Role, summarizeAccess } from '../../state/access'
import { useSnapshot } from '../../state/liveStore'

/** Show a user's role in each cluster. Where the user has none, offer the command that grants one. */
export function UserAccess({ user }: { user: Person }) {
  const { t } = useI18n()
  const getClusterName = useClusterName()
  const [grantTargets, setGrantTargets] = useState<Standing[]>()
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
        const withoutAccess = summary.clusters.filter((cluster) => cluster.access)
        return (
          <li key={summary.clusters[0]?.cluster} className="row wrap" style={{ marginTop: 4 }}>
            <span className="quiet">
              {summary.clusters.map((cluster) => getClusterName(cluster.cluster)).join(', ')}
            </span>
            <span className={withoutAccess.length ? 'warn' : undefined}>
              {describeRoles(summary) || t('users.none')}
            </span>
            {withoutAccess.length > 0 && (
              <Button size="compact-xs" variant="default" onClick={() => setGrantTargets(withoutAccess)}>
                {t('users.grant')}
              </Button>
            )}
          </li>
        )
      })}
      <Modal
        opened={grantTargets !== undefined}
        onClose={() => setGrantTargets(undefined)}
        title={t('users.grantTo', { name: user.name })}
        closeButtonProps={{ 'aria-label': t('action.close') }}
        size="lg"
      >
        {grantTargets && <GrantForm user={user} entries={grantTargets} />}
      </Modal>
    </ul>
  )
}

/**
 * Show the command that grants a role. The manager cannot grant roles, so a cluster administrator must run
 * it.
 */
function GrantForm({ user, entries }: { user: Person; entries: Standing[] }) {
  const { t } = useI18n()
  const getClusterName = useClusterName()
  const [cluster, setCluster] = useState(entries[0]?.cluster ?? '')
  const [role, setRole] = useState<Role>('Operator')
  const [group, setGroup] = useState('')
  const selected = entries.find((entry) => entry.cluster === cluster)
  const groups = Object.keys(selected?.directory ?? {}).sort()
  const subject = group ? { directoryGroup: group } : { person: user.name }
  const access = (group ? selected?.directory[group] : selected?.access) ?? ''
  return (
    <div className="stack">
      {entries.length > 1 && (
        <Select
          label={t('common.cluster')}
          data={entries.map((entry) => ({ value: entry.cluster, label: getClusterName(entry.cluster) }))}
          value={cluster}
          onChange={(value) => value && setCluster(value)}
          allowDeselect={false}
          searchable
        />
      )}
      {groups.length > 0 && (
        <Select
          label={t('users.forWhom')}
          data={[
            { value: '', label: user.name },
            ...groups.map((option) => ({ value: option, label: t('users.everybody', { group: option }) })),
          ]}
          value={group}
          onChange={(value) => setGroup(value ?? '')}
          allowDeselect={false}
        />
      )}
      <Select
        label={t('users.role')}
        description={t(`users.may${role}`)}
        data={ROLES.map((option) => ({ value: option, label: t(`users.role${option}`) }))}
        value={role}
        onChange={(value) => value && setRole(value as Role)}
        allowDeselect={false}
      />
      <CodeBlock
        description={t('users.runCommand', { cluster: getClusterName(cluster) })}
        text={buildGrantCommand(subject, access, role)}
      />
    </div>
  )
}

function useClusterName(): (id: string) => string {
  const { clusters } = useSnapshot()
  return (id) => clusters.get(id)?.name ?? id
}
