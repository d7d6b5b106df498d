// What somebody changes on a page before it is saved, beside what the cluster has stored.
import { useQuery, useQueryClient } from '@tanstack/react-query'
import { useCallback, useMemo, useState } from 'react'
import { ApiError, rpc } from '../api/client'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { type ApplyResponse, Resources } from '../generated/hasys/v1/api_pb'
import type { Object$ } from '../generated/hasys/v1/objects_pb'
import { type Change, diffManifests, getManifestKey, type Manifest } from './manifests'

const MAX_ATTEMPTS = 4

interface StoredObjects {
  readonly objects: readonly Object$[]
  readonly manifests: readonly Manifest[]
}

/** Kinds that concern every group. */
const CLUSTER_KINDS = ['Cluster', 'Fencing']

/** A group with all that belongs to it; without a name the settings of the cluster itself. */
export async function fetchStoredObjects(cluster: string, group: string): Promise<StoredObjects> {
  const requests = group ? [{ group }] : CLUSTER_KINDS.map((kind) => ({ kind }))
  const responses = await Promise.all(requests.map((request) => rpc(Resources.method.list, request, cluster)))
  const settings = responses
    .flatMap(({ objects }) => objects)
    .filter(({ kind }) => kind.case !== 'event' && kind.case !== 'operation')
  if (!settings.length) return { objects: [], manifests: [] }
  const { json } = await rpc(Manifests.method.write, { objects: settings })
  return { objects: settings, manifests: JSON.parse(json) }
}

export interface Draft {
  readonly cluster: string
  /** Empty: the settings of the cluster itself, or `fresh`. */
  readonly group: string
  /** As stored when the page was opened; undefined: not heard yet. */
  readonly original?: readonly Manifest[]
  readonly items: readonly Manifest[]
  readonly changes: readonly Change[]
  readonly error: string
  /** Of groups that are not there yet: nothing is compared, and nothing goes. */
  readonly isNew?: boolean
  set(items: readonly Manifest[]): void
  /** One object, under the name that it had. */
  put(item: Manifest, previous?: Manifest): void
  undo?: () => void
  redo?: () => void
  /** Forget all changes, and read what is stored now. */
  reset(): Promise<void>
}

export function useDraft(cluster: string, group: string): Draft {
  const queryClient = useQueryClient()
  const key = useMemo(() => ['draft', cluster, group], [cluster, group])
  const stored = useQuery({
    queryKey: key,
    queryFn: () => fetchStoredObjects(cluster, group),
    staleTime: Number.POSITIVE_INFINITY, // what somebody edits does not change below his hands
    gcTime: 0,
  })
  const [{ past, future }, setHistory] = useState<{ past: UndoStack; future: UndoStack }>({
    past: [],
    future: [],
  })
  const original = stored.data?.manifests
  const items = past.at(-1) ?? original ?? []
  const changes = useMemo(() => diffManifests(original ?? [], items), [original, items])
  const set = useCallback(
    (next: readonly Manifest[]) => setHistory((current) => ({ past: [...current.past, next], future: [] })),
    [],
  )
  return {
    cluster,
    group,
    original,
    items,
    changes,
    error: stored.error?.message ?? '',
    set,
    put: (item, previous = item) =>
      set(
        items.some((other) => getManifestKey(other) === getManifestKey(previous))
          ? items.map((other) => (getManifestKey(other) === getManifestKey(previous) ? item : other))
          : [...items, item],
      ),
    undo: past.length ? () => setHistory({ past: past.slice(0, -1), future: [items, ...future] }) : undefined,
    redo: future.length
      ? () => setHistory({ past: [...past, ...future.slice(0, 1)], future: future.slice(1) })
      : undefined,
    async reset() {
      await queryClient.refetchQueries({ queryKey: key })
      setHistory({ past: [], future: [] })
    },
  }
}

type UndoStack = readonly (readonly Manifest[])[]

/** Of new groups, made elsewhere: by questions or from a text. */
export function createNewDraft(
  cluster: string,
  items: readonly Manifest[],
  set: Draft['set'] = () => {},
): Draft {
  return {
    cluster,
    group: '',
    original: [],
    items,
    changes: diffManifests([], items),
    error: '',
    isNew: true,
    set,
    put: () => {},
    reset: async () => set([]),
  }
}

/** As one text, which the manager reads like a file. */
export const serializeManifests = (items: readonly Manifest[]) =>
  items.map((item) => JSON.stringify(item)).join('\n---\n')

/** Somebody else saved the same group since the page was opened. */
export class EditConflictError extends Error {}

/** Store them all, or nothing, unless somebody else has changed any of them meanwhile. Raises `Overtaken`, `Refused`. */
export async function saveDraft(draft: Draft, objects: readonly Object$[]): Promise<ApplyResponse> {
  if (draft.isNew) return rpc(Resources.method.apply, { objects: [...objects] }, draft.cluster)
  for (let attempt = 1; ; attempt++) {
    const current = await fetchStoredObjects(draft.cluster, draft.group)
    if (diffManifests(draft.original ?? [], current.manifests).length) throw new EditConflictError()
    try {
      const request = {
        objects: objects.map((object) => withResourceVersion(object, current.objects)),
        prune: true,
      }
      const response = await rpc(Resources.method.apply, request, draft.cluster)
      for (const { before, after } of draft.group ? [] : draft.changes)
        if (before && !after)
          await rpc(
            Resources.method.delete,
            { key: { kind: before.kind, name: before.metadata.name } },
            draft.cluster,
          )
      return response
    } catch (error) {
      // The version of an object grows with its state too: then it is no change of anybody's.
      if (!(error instanceof ApiError && error.code === 'conflict') || attempt === MAX_ATTEMPTS) throw error
    }
  }
}

/** The same object, to be stored only while the known version of it is the present one. */
function withResourceVersion(object: Object$, stored: readonly Object$[]): Object$ {
  const existing = stored.find(
    ({ kind }) =>
      kind.case === object.kind.case && kind.value?.metadata?.name === object.kind.value?.metadata?.name,
  )
  const { kind } = object
  if (!kind.value?.metadata || !existing) return object
  const metadata = {
    ...kind.value.metadata,
    resourceVersion: existing.kind.value?.metadata?.resourceVersion ?? 0n,
  }
  return { ...object, kind: { case: kind.case, value: { ...kind.value, metadata } } } as Object$
}
