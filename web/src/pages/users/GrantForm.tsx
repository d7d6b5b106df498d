import { Autocomplete, MultiSelect, Radio, SegmentedControl } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import type { Person } from '../../generated/hasys/manager/v1/manager_pb'
import type { Access } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import { ROLES, type Role } from '../../state/access'
import { type Grant, isComplete, locksOut, toAccess, toGrant } from '../../state/grants'
import { FormFooter } from './FormFooter'
import { type ClusterRights, wrapAccess } from './useClusterRights'
import { useGrantText } from './useGrantText'

interface GrantFormProps {
  rights: ClusterRights
  users: readonly Person[]
  /** The Access to change. Without it, the form grants a new role. */
  stored?: Access
  /** The user who is selected at first. */
  user?: string
  onClose: () => void
}

/** Grant or change the role of a user or a directory group. */
export function GrantForm({ rights, users, stored, user = '', onClose }: GrantFormProps) {
  const { t } = useI18n()
  const text = useGrantText(rights)
  const [grant, setGrant] = useState<Grant>(
    stored
      ? toGrant(stored)
      : {
          user,
          directoryGroup: '',
          role: 'Viewer',
          allGroups: true,
          groups: [],
          businessGroups: [],
          labels: {},
        },
  )
  const update = (change: Partial<Grant>) => setGrant({ ...grant, ...change })
  const saving = useMutation({
    mutationFn: () =>
      rights.save(
        [wrapAccess(toAccess(grant, stored))],
        t('roles.grantTask', {
          name: text.subject(grant),
          role: text.role(grant.role),
          scope: text.scope(grant),
        }),
      ),
    onSuccess: (saved) => saved && onClose(),
  })
  const others = rights.accesses.filter((access) => access.metadata?.name !== stored?.metadata?.name)
  const isLockout = locksOut(rights.self, rights.accesses.map(toGrant), [...others.map(toGrant), grant])
  const ceiling = rights.cluster.ceiling as Role
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        saving.mutate()
      }}
    >
      {!stored && !user && <SubjectFields grant={grant} users={users} onChange={update} />}
      <Radio.Group
        label={t('users.role')}
        value={grant.role}
        onChange={(role) =>
          update({ role: role as Role, allGroups: grant.allGroups || role === 'Administrator' })
        }
      >
        {ROLES.map((role) => (
          <Radio
            key={role}
            mt="xs"
            value={role}
            label={text.role(role)}
            description={t(`users.may${role}`)}
          />
        ))}
      </Radio.Group>
      {ceiling && ROLES.indexOf(grant.role) > ROLES.indexOf(ceiling) && (
        <p className="quiet small">{t('roles.aboveCeiling', { role: text.role(ceiling) })}</p>
      )}
      <ScopeFields grant={grant} rights={rights} onChange={update} />
      <FormFooter
        label={t(stored ? 'roles.save' : 'roles.grant')}
        problem={isLockout ? t('roles.lockout') : saving.error?.message}
        disabled={isLockout || !isComplete(grant)}
        busy={saving.isPending}
        needsApproval={rights.needsApproval}
        onCancel={onClose}
      />
    </form>
  )
}

interface FieldsProps {
  grant: Grant
  onChange: (change: Partial<Grant>) => void
}

function SubjectFields({ grant, users, onChange }: FieldsProps & { users: readonly Person[] }) {
  const { t } = useI18n()
  const [field, setField] = useState<'user' | 'directoryGroup'>('user')
  const known = [...new Set(users.flatMap((user) => (field === 'user' ? user.name : user.groups)))].sort()
  const name = grant[field].trim().normalize('NFC')
  const isUnknown = name !== '' && !known.some((candidate) => candidate.startsWith(name))
  return (
    <>
      <SegmentedControl
        aria-label={t('users.forWhom')}
        data={(['user', 'directoryGroup'] as const).map((value) => ({ value, label: t(`roles.${value}`) }))}
        value={field}
        onChange={(value) => {
          setField(value as typeof field)
          onChange({ user: '', directoryGroup: '' })
        }}
      />
      <Autocomplete
        label={t(`roles.${field}Name`)}
        description={t(isUnknown ? `roles.${field}Unknown` : `roles.${field}Hint`)}
        data={known}
        value={grant[field]}
        onChange={(value) => onChange({ [field]: value })}
        autoCapitalize="none"
      />
    </>
  )
}

function ScopeFields({ grant, rights, onChange }: FieldsProps & { rights: ClusterRights }) {
  const { t } = useI18n()
  const labels = useGrantText(rights).labels(grant)
  const missing = grant.groups.filter((name) => !rights.groups.some(({ value }) => value === name))
  return (
    <>
      <Radio.Group
        label={t('roles.scope')}
        value={grant.allGroups ? 'all' : 'selected'}
        onChange={(value) => onChange({ allGroups: value === 'all' })}
      >
        <Radio mt="xs" value="all" label={t('roles.allGroups')} description={t('roles.allGroupsHint')} />
        <Radio
          mt="xs"
          value="selected"
          label={t('roles.selectedGroups')}
          disabled={grant.role === 'Administrator'}
        />
      </Radio.Group>
      {!grant.allGroups && (
        <>
          <MultiSelect
            label={t('roles.groups')}
            data={[...rights.groups.map(({ value, label }) => ({ value, label })), ...missing]}
            value={grant.groups}
            onChange={(groups) => onChange({ groups })}
            searchable
            hidePickedOptions
          />
          {rights.businessGroups.length > 0 && (
            <MultiSelect
              label={t('roles.businessGroups')}
              description={labels ? t('roles.alsoLabels', { labels }) : t('roles.businessGroupsHint')}
              data={rights.businessGroups}
              value={grant.businessGroups}
              onChange={(businessGroups) => onChange({ businessGroups })}
              searchable
              hidePickedOptions
            />
          )}
          {labels && !grant.businessGroups.length && (
            <p className="small">{t('roles.labelled', { labels })}</p>
          )}
        </>
      )}
    </>
  )
}

/** Ask for confirmation before a role is revoked. */
export function RevokeForm({
  rights,
  stored,
  onClose,
}: {
  rights: ClusterRights
  stored: Access
  onClose: () => void
}) {
  const { t } = useI18n()
  const text = useGrantText(rights)
  const grant = toGrant(stored)
  const values = { name: text.subject(grant), role: text.role(grant.role), scope: text.scope(grant) }
  const revoking = useMutation({
    mutationFn: () => rights.revoke(stored, t('roles.revokeTask', values)),
    onSuccess: (revoked) => revoked && onClose(),
  })
  const others = rights.accesses.filter((access) => access.metadata?.name !== stored.metadata?.name)
  const isLockout = locksOut(rights.self, rights.accesses.map(toGrant), others.map(toGrant))
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        revoking.mutate()
      }}
    >
      <p>{t('roles.revokeHint', values)}</p>
      <FormFooter
        label={t('roles.revoke')}
        problem={isLockout ? t('roles.lockout') : revoking.error?.message}
        disabled={isLockout}
        busy={revoking.isPending}
        needsApproval={rights.needsApproval}
        onCancel={onClose}
        danger
      />
    </form>
  )
}
