import { useI18n } from '../../i18n/format'
import type { Role } from '../../state/access'
import type { Grant } from '../../state/grants'
import type { ClusterRights } from './useClusterRights'

/** Return the functions that describe the parts of a grant in the user's language. */
export function useGrantText({ groups }: ClusterRights) {
  const { t } = useI18n()
  const labels = (grant: Grant) =>
    Object.entries(grant.labels)
      .map(([key, value]) => `${key}=${value}`)
      .join(', ')
  const group = (name: string) => groups.find(({ value }) => value === name)?.label ?? name
  return {
    labels,
    group,
    role: (role: Role) => t(`users.role${role}`),
    subject: ({ user, directoryGroup }: Grant) => {
      const manager = /^hasys:manager:(.+):administrators$/.exec(directoryGroup)?.[1]
      if (manager) return t('roles.administratorsOf', { manager })
      return user || t('users.everybody', { group: directoryGroup })
    },
    scope: (grant: Grant) =>
      grant.allGroups
        ? t('roles.allGroups')
        : [
            ...grant.groups.map(group),
            ...grant.businessGroups.map((name) => t('roles.businessGroup', { name })),
            ...(labels(grant) ? [labels(grant)] : []),
          ].join(', '),
  }
}
