// Read and change the roles and business groups of one cluster.
import { create } from '@bufbuild/protobuf'
import { useQuery, useQueryClient } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { fetchStoredObjects } from '../../form/draft'
import { Manifests, type Person } from '../../generated/hasys/manager/v1/manager_pb'
import { Resources } from '../../generated/hasys/v1/api_pb'
import { type Access, type Object$, ObjectSchema } from '../../generated/hasys/v1/objects_pb'
import { parseBusinessLabel } from '../../state/businessGroups'
import { displayName } from '../../state/displayName'
import { administratorsGroup, type Identity, toGrant, withAncestors } from '../../state/grants'
import { BUSINESS_GROUP_LABEL } from '../../state/health'
import { getPermissions, usePermissions } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { pickTaskNode, type TaskSpec, useTasks } from '../../state/tasks'
import { useVisitor } from '../../state/visitor'
import { USERS_KEY } from './queryKeys'

const REFETCH_INTERVAL_MS = 10_000

export type ClusterRights = ReturnType<typeof useClusterRights>

/**
 * Return the cluster's Access objects, groups and business groups, and the functions that change them. The
 * functions return false if a task did not succeed, in which case the task dialog has shown the reason.
 */
export function useClusterRights(cluster: Cluster, users: readonly Person[]) {
  const visitor = useVisitor()
  const permissions = usePermissions(cluster.id)
  const tasks = useTasks(cluster.id)
  const queryClient = useQueryClient()
  const queryKey = ['access', cluster.id]
  const query = useQuery({
    queryKey,
    queryFn: () => rpc(Resources.method.list, { kind: 'Access' }, cluster.id),
    refetchInterval: REFETCH_INTERVAL_MS,
    enabled: cluster.role !== '' && !cluster.outdated,
  })
  const accesses = (query.data?.objects ?? []).flatMap(({ kind }) =>
    kind.case === 'access' ? [kind.value] : [],
  )
  const groups = [...cluster.groups]
    .filter(([name]) => !name.includes('@')) // The instances of a farm follow the farm.
    .map(([name, { labels }]) => ({
      value: name,
      label: displayName(name, labels) === name ? name : `${displayName(name, labels)} (${name})`,
      paths: parseBusinessLabel(labels[BUSINESS_GROUP_LABEL] ?? ''),
    }))
    .sort((a, b) => a.label.localeCompare(b.label))
  const grantedPaths = accesses.flatMap((access) => toGrant(access).businessGroups)
  const self: Identity = {
    name: visitor.name,
    directoryGroups: [
      ...(users.find((user) => user.name === visitor.name)?.groups ?? []),
      administratorsGroup(cluster.manager ?? ''),
    ],
  }

  const refresh = () =>
    Promise.all([queryKey, USERS_KEY].map((key) => queryClient.invalidateQueries({ queryKey: key })))
  const runTask = async (spec: Omit<TaskSpec, 'node'>) =>
    (await tasks.query({ node: pickTaskNode(cluster), ...spec })).state === 'Succeeded'

  /** Return the stored version of an Access, or of a group together with its members. */
  async function getStored({ kind }: Object$): Promise<readonly Object$[]> {
    const name = kind.value?.metadata?.name ?? ''
    if (kind.case === 'group') return (await fetchStoredObjects(cluster.id, name)).objects
    return accesses.filter((access) => access.metadata?.name === name).map(wrapAccess)
  }

  /** Store the objects, unless they were changed in the meantime. */
  async function save(objects: Object$[], title: string): Promise<boolean> {
    if (!objects.length) return true
    // An editor may label groups, unless the label decides who has a role.
    const onlyLabels = !grantedPaths.length && objects.every(({ kind }) => kind.case === 'group')
    if (permissions.administer || (permissions.edit && onlyLabels))
      return rpc(Resources.method.apply, { objects }, cluster.id)
        .then(() => true)
        .finally(refresh)
    // A task names the stored objects in full, because a change of status would outdate their versions while it waits.
    const stored = await Promise.all(objects.map(getStored))
    const [input, base] = await Promise.all([objects, stored.flat()].map(toManifest))
    const files = { 'base.yaml': new TextEncoder().encode(base) }
    return runTask({ title, arguments: ['apply', '-f', '-', '--base', 'base.yaml'], input, files }).finally(
      refresh,
    )
  }

  async function revoke(access: Access, title: string): Promise<boolean> {
    const name = access.metadata?.name ?? ''
    if (!permissions.administer)
      return runTask({ title, arguments: ['config', 'delete', 'access', name] }).finally(refresh)
    return rpc(Resources.method.delete, { key: { kind: 'Access', name } }, cluster.id)
      .then(() => true)
      .finally(refresh)
  }

  return {
    cluster,
    self,
    accesses,
    groups,
    businessGroups: withAncestors([...groups.flatMap(({ paths }) => paths), ...grantedPaths]),
    isLoaded: query.data !== undefined,
    error: query.error,
    seesAllGroups: permissions.operate,
    needsApproval: !permissions.administer,
    /** Viewers cannot even request a change. */
    canChange: getPermissions(cluster.role).operate && cluster.ceiling !== 'Viewer',
    save,
    revoke,
  }
}

export function wrapAccess(value: Access): Object$ {
  return create(ObjectSchema, { kind: { case: 'access', value } })
}

async function toManifest(objects: readonly Object$[]): Promise<string> {
  const specs = objects.map(
    ({ kind }) => ({ kind: { ...kind, value: { ...kind.value, status: undefined } } }) as Object$,
  )
  return specs.length ? (await rpc(Manifests.method.write, { objects: specs })).yaml : ''
}
