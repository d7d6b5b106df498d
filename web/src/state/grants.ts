// Pure functions for Access objects, and for the labels that put groups into business groups.
import { create } from '@bufbuild/protobuf'
import {
  type Access,
  Access_Role,
  AccessSchema,
  AccessSpecSchema,
  MetadataSchema,
} from '../generated/hasys/v1/objects_pb'
import { ROLES, type Role } from './access'
import { comparePaths, parseBusinessLabel } from './businessGroups'

/** The key in the labels of an Access that lists the business groups in which its role applies. */
export const BUSINESS_GROUP_SELECTOR = 'hasys.in-business-group'

/** The content of an Access object, as the form edits it. */
export interface Grant {
  /** Exactly one of `user` and `directoryGroup` is set. */
  user: string
  directoryGroup: string
  role: Role
  allGroups: boolean
  groups: string[]
  businessGroups: string[]
  /** The other label selectors, which only a manifest can set. */
  labels: Record<string, string>
}

/** A user as a cluster knows them. */
export interface Identity {
  name: string
  directoryGroups: readonly string[]
}

/** Return the directory group in which a manager reports its own administrators. */
export function administratorsGroup(manager: string): string {
  return `hasys:manager:${manager}:administrators`
}

export function toGrant({ spec }: Access): Grant {
  const { [BUSINESS_GROUP_SELECTOR]: selector, ...labels } = spec?.labels ?? {}
  return {
    user: spec?.person ?? '',
    directoryGroup: spec?.directoryGroup ?? '',
    role: Access_Role[spec?.role ?? Access_Role.Viewer] as Role,
    allGroups: !spec?.groups.length && !Object.keys(spec?.labels ?? {}).length,
    groups: spec?.groups ?? [],
    businessGroups: parseBusinessLabel(selector ?? ''),
    labels,
  }
}

/** Return whether the grant has a subject and a scope. An empty scope would be stored as "all groups". */
export function isComplete(grant: Grant): boolean {
  const scopeSize = grant.groups.length + grant.businessGroups.length + Object.keys(grant.labels).length
  return Boolean((grant.user || grant.directoryGroup).trim()) && (grant.allGroups || scopeSize > 0)
}

/** Return the Access for a complete grant. It replaces `stored`, or else gets a new name. */
export function toAccess(grant: Grant, stored?: Access): Access {
  const [person = '', directoryGroup = ''] = [grant.user, grant.directoryGroup].map((name) =>
    name.trim().normalize('NFC'),
  )
  const selector: Grant['labels'] = grant.businessGroups.length
    ? { [BUSINESS_GROUP_SELECTOR]: grant.businessGroups.join(', ') }
    : {}
  const scope = grant.allGroups ? {} : { groups: grant.groups, labels: { ...grant.labels, ...selector } }
  return create(AccessSchema, {
    metadata: stored?.metadata ?? create(MetadataSchema, { name: newAccessName(person || directoryGroup) }),
    spec: create(AccessSpecSchema, { person, directoryGroup, role: Access_Role[grant.role], ...scope }),
  })
}

/** The suffix is random, because applying an object replaces any object of that name, even a hidden one. */
function newAccessName(subject: string): string {
  const slug = subject
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .slice(0, 50)
    .replace(/^-|-$/g, '')
  const [random = 0] = crypto.getRandomValues(new Uint32Array(1))
  return `${slug || 'access'}-${random.toString(36)}`
}

/** Return whether a change from `before` to `after` would lower the user's role in all groups, or end every role. */
export function locksOut(user: Identity, before: readonly Grant[], after: readonly Grant[]): boolean {
  const normalize = (name: string) => name.normalize('NFC')
  const isOwn = (grant: Grant) =>
    grant.user
      ? normalize(grant.user) === normalize(user.name)
      : user.directoryGroups.map(normalize).includes(normalize(grant.directoryGroup))
  const getRank = (grants: readonly Grant[]) =>
    Math.max(
      -1,
      ...grants.filter(isOwn).map((grant) => (grant.allGroups ? ROLES.indexOf(grant.role) + 1 : 0)),
    )
  return getRank(after) < getRank(before)
}

/** Return whether `path` is the business group `parent` or lies below it. */
export function isWithin(path: string, parent: string): boolean {
  return path === parent || path.startsWith(`${parent}/`)
}

/** Return the paths after the business group `from` has become `to`. The business groups below it move with it. */
export function renamePaths(paths: readonly string[], from: string, to: string): string[] {
  return [
    ...new Set(paths.map((path) => (from && isWithin(path, from) ? to + path.slice(from.length) : path))),
  ]
}

/** Return the paths and all their ancestors, with each parent before its children. */
export function withAncestors(paths: readonly string[]): string[] {
  const all = paths.flatMap((path) =>
    path.split('/').map((_, depth, parts) => parts.slice(0, depth + 1).join('/')),
  )
  return [...new Set(all)].sort((a, b) => comparePaths(a.split('/'), b.split('/')))
}
