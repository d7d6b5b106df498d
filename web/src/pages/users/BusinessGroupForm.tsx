import { clone, create } from '@bufbuild/protobuf'
import { MultiSelect, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { Resources } from '../../generated/hasys/v1/api_pb'
import { MetadataSchema, type Object$, ObjectSchema } from '../../generated/hasys/v1/objects_pb'
import { useI18n } from '../../i18n/format'
import { parseBusinessLabel } from '../../state/businessGroups'
import { isWithin, renamePaths, toAccess, toGrant } from '../../state/grants'
import { BUSINESS_GROUP_LABEL } from '../../state/health'
import { FormFooter } from './FormFooter'
import { type ClusterRights, wrapAccess } from './useClusterRights'
import { useGrantText } from './useGrantText'

interface BusinessGroupFormProps {
  rights: ClusterRights
  /** The business group to change. Empty for a new one. */
  path: string
  onClose: () => void
}

/** Create or rename a business group, and choose its groups. */
export function BusinessGroupForm({ rights, path, onClose }: BusinessGroupFormProps) {
  const { t } = useI18n()
  const [input, setInput] = useState(path)
  const [initialMembers] = useState(
    rights.groups.filter(({ paths }) => paths.includes(path)).map(({ value }) => value),
  )
  const [members, setMembers] = useState(initialMembers)
  const [name = ''] = parseBusinessLabel(input.normalize('NFC'))
  const saving = useMutation({
    mutationFn: async () => {
      // Only the user's own changes are applied, so that a group that was added meanwhile stays.
      const groups = await relabelGroups(rights, (group, paths) => {
        const isRemoved = initialMembers.includes(group) && !members.includes(group)
        const renamed = renamePaths(isRemoved ? paths.filter((other) => other !== path) : paths, path, name)
        return members.includes(group) && !renamed.includes(name) ? [...renamed, name] : renamed
      })
      // The roles change in the same request. The manager itself makes the notification rules follow.
      const roles = await renameInRoles(rights, path, name)
      return rights.save([...groups, ...roles], t('roles.businessTask', { name }))
    },
    onSuccess: (saved) => saved && onClose(),
  })
  const isTaken = saving.isIdle && name !== path && rights.businessGroups.includes(name)
  const nameError = input.includes(',')
    ? t('roles.businessComma')
    : isTaken && t('roles.businessExists', { name })
  const hasChildren = path !== '' && rights.businessGroups.some((other) => other.startsWith(`${path}/`))
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        saving.mutate()
      }}
    >
      <TextInput
        label={t('roles.businessName')}
        description={t('roles.businessNameHint')}
        value={input}
        onChange={(event) => {
          setInput(event.currentTarget.value)
          saving.reset()
        }}
        error={nameError}
        maxLength={100}
        data-autofocus
      />
      <MultiSelect
        label={t('roles.groups')}
        description={t('roles.businessMembersHint')}
        data={rights.groups.map(({ value, label }) => ({ value, label }))}
        value={members}
        onChange={setMembers}
        searchable
        hidePickedOptions
      />
      <FormFooter
        label={t('roles.save')}
        problem={saving.error?.message}
        disabled={!name || Boolean(nameError) || !(members.length || hasChildren)}
        busy={saving.isPending}
        needsApproval={rights.needsApproval}
        onCancel={onClose}
      />
    </form>
  )
}

/** Ask for confirmation before a business group is deleted. One in which a role applies cannot be deleted. */
export function DeleteBusinessGroupForm({ rights, path, onClose }: BusinessGroupFormProps) {
  const { t } = useI18n()
  const text = useGrantText(rights)
  const holders = rights.accesses
    .map(toGrant)
    .filter((grant) => grant.businessGroups.some((other) => isWithin(other, path)))
    .map(text.subject)
  const deleting = useMutation({
    mutationFn: async () =>
      rights.save(
        await relabelGroups(rights, (_, paths) => paths.filter((other) => !isWithin(other, path))),
        t('roles.deleteBusinessTask', { name: path }),
      ),
    onSuccess: (saved) => saved && onClose(),
  })
  return (
    <form
      className="stack"
      onSubmit={(event) => {
        event.preventDefault()
        deleting.mutate()
      }}
    >
      <p>{t('roles.deleteBusinessHint', { name: path })}</p>
      <FormFooter
        label={t('users.delete')}
        problem={
          holders.length ? t('roles.businessInUse', { names: holders.join(', ') }) : deleting.error?.message
        }
        disabled={holders.length > 0}
        busy={deleting.isPending}
        needsApproval={rights.needsApproval}
        onCancel={onClose}
        danger
      />
    </form>
  )
}

/** Read the groups, and return those whose business groups `change` alters. */
async function relabelGroups(
  { cluster }: ClusterRights,
  change: (group: string, paths: string[]) => string[],
): Promise<Object$[]> {
  const { objects } = await rpc(Resources.method.list, { kind: 'Group' }, cluster.id)
  return objects.flatMap(({ kind }) => {
    if (kind.case !== 'group') return []
    const { metadata: stored, spec } = kind.value
    if (!stored || stored.owner) return []
    const paths = parseBusinessLabel(stored.labels[BUSINESS_GROUP_LABEL] ?? '')
    const label = change(stored.name, paths).join(', ')
    if (label === paths.join(', ')) return []
    const metadata = clone(MetadataSchema, stored)
    if (label) metadata.labels[BUSINESS_GROUP_LABEL] = label
    else delete metadata.labels[BUSINESS_GROUP_LABEL]
    return [create(ObjectSchema, { kind: { case: 'group', value: { metadata, spec } } })]
  })
}

/** Read the roles, and return those that the new name changes. One may have been granted a moment ago. */
async function renameInRoles({ cluster }: ClusterRights, from: string, to: string): Promise<Object$[]> {
  const { objects } = await rpc(Resources.method.list, { kind: 'Access' }, cluster.id)
  return objects.flatMap(({ kind }) => {
    if (kind.case !== 'access') return []
    const stored = kind.value
    const grant = toGrant(stored)
    const businessGroups = renamePaths(grant.businessGroups, from, to)
    if (businessGroups.join() === grant.businessGroups.join()) return []
    return [wrapAccess(toAccess({ ...grant, businessGroups }, stored))]
  })
}
