// A draft holds the user's unsaved changes together with the objects that the cluster has stored.
import { useQuery, useQueryClient } from '@tanstack/react-query'
import { useMemo } from 'react'
import { ApiError, rpc } from '../api/client'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { type ApplyResponse, Resources } from '../generated/hasys/v1/api_pb'
import type { Object$ } from '../generated/hasys/v1/objects_pb'
import { type Change, diffManifests, getManifestKey, type Manifest } from './manifests'
import { useUnsavedEdits } from './unsavedEdits'

const MAX_ATTEMPTS = 4

interface StoredObjects {
  readonly objects: readonly Object$[]
  readonly manifests: readonly Manifest[]
}

/** The kinds that apply to all groups. */
const CLUSTER_KINDS = ['Cluster', 'Fencing']

/** Fetch a group and all its objects. If `group` is empty, fetch the cluster-wide settings. */
export async function fetchStoredObjects(cluster: string, group: string): Promise<StoredObjects> {
  const requests = group ? [{ group }] : CLUSTER_KINDS.map((kind) => ({ kind }))
  const responses = await Promise.all(requests.map((request) => rpc(Resources.method.list, request, cluster)))
  const settings = responses
    .flatMap(({ objects }) => objects)
    .filter(({ kind }) => kind.case !== 'event' && kind.case !== 'operation')
  if (!settings.length) return { objects: [], manifests: [] }
  const { json } = await rpc(Manifests.method.write, { objects: settings.map(withoutStatus) })
  return { objects: settings, manifests: JSON.parse(json) }
}

/** Remove the status, whose messages may be translated and must not be sent back. */
function withoutStatus(object: Object$): Object$ {
  const { kind } = object
  return { ...object, kind: { case: kind.case, value: { ...kind.value, status: undefined } } } as Object$
}

export interface Draft {
  readonly cluster: string
  /** Empty for the cluster-wide settings, and if `isNew` is set. */
  readonly group: string
  /** The stored objects at the time the editing began, or undefined while they are loading. */
  readonly original?: readonly Manifest[]
  readonly items: readonly Manifest[]
  readonly changes: readonly Change[]
  readonly error: string
  /** True for groups that do not exist yet. The cluster then refuses to change any object that exists. */
  readonly isNew?: boolean
  set(items: readonly Manifest[]): void
  /** Add or replace one object. `previous` identifies the object if its name has changed. */
  put(item: Manifest, previous?: Manifest): void
  undo?: () => void
  redo?: () => void
  /** Discard all changes and reload the stored objects. */
  reset(): Promise<void>
}

export function useDraft(cluster: string, group: string): Draft {
  const queryClient = useQueryClient()
  const key = useMemo(() => ['draft', cluster, group], [cluster, group])
  const stored = useQuery({
    queryKey: key,
    queryFn: () => fetchStoredObjects(cluster, group),
    staleTime: Number.POSITIVE_INFINITY, // The objects must not change while the user edits them.
    meta: { keepOnLanguageChange: true },
    gcTime: 0,
  })
  const [history, setHistory] = useUnsavedEdits(key, NO_HISTORY, hasChanges)
  const { past, future } = history
  const original = history.original ?? stored.data?.manifests
  const items = past.at(-1) ?? original ?? []
  const changes = useMemo(() => diffManifests(original ?? [], items), [original, items])
  const set = (next: readonly Manifest[]) =>
    setHistory((current) => ({ original, past: [...current.past, next], future: [] }))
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
    undo: past.length
      ? () => setHistory({ original, past: past.slice(0, -1), future: [items, ...future] })
      : undefined,
    redo: future.length
      ? () => setHistory({ original, past: [...past, ...future.slice(0, 1)], future: future.slice(1) })
      : undefined,
    async reset() {
      await queryClient.refetchQueries({ queryKey: key })
      setHistory(NO_HISTORY)
    },
  }
}

type UndoStack = readonly (readonly Manifest[])[]

interface History {
  /** The objects that the user began to edit. Compared with newer ones, the draft would undo others' changes. */
  readonly original?: readonly Manifest[]
  readonly past: UndoStack
  readonly future: UndoStack
}

const NO_HISTORY: History = { past: [], future: [] }

const hasChanges = ({ original = [], past }: History) =>
  diffManifests(original, past.at(-1) ?? original).length > 0

/** Create a draft for new groups that come from the wizard or from a text. */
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

/** Serialize manifests into one text, which the manager parses like a file. */
export const serializeManifests = (items: readonly Manifest[]) =>
  items.map((item) => JSON.stringify(item)).join('\n---\n')

/** Another user has saved the same group since the page was opened. */
export class EditConflictError extends Error {}

/**
 * Save all objects or none. Throw `EditConflictError` if another user has changed any of them, and `ApiError`
 * if a call fails.
 */
export async function saveDraft(draft: Draft, objects: readonly Object$[]): Promise<ApplyResponse> {
  if (draft.isNew)
    return rpc(Resources.method.apply, { objects: [...objects], createOnly: true }, draft.cluster)
  for (let attempt = 1; ; attempt++) {
    const current = await fetchIfUnchanged(draft)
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
      // Status updates also increase an object's version, so a conflict need not mean that a user changed it.
      if (!(error instanceof ApiError && error.code === 'conflict') || attempt === MAX_ATTEMPTS) throw error
    }
  }
}

async function fetchIfUnchanged(draft: Draft): Promise<StoredObjects> {
  const current = await fetchStoredObjects(draft.cluster, draft.group)
  if (diffManifests(draft.original ?? [], current.manifests).length) throw new EditConflictError()
  return current
}

/**
 * Return the command that saves a draft. It may be approved much later, so it carries the original objects
 * and repeats the check for concurrent changes. Throw `EditConflictError` if there already is one.
 */
export async function buildSaveTask(draft: Draft, yaml: string, checksPrograms: boolean) {
  if (!draft.isNew) await fetchIfUnchanged(draft)
  const original = serializeManifests(draft.original ?? [])
  const base = original && (await rpc(Manifests.method.read, { text: original })).yaml
  return {
    arguments: [
      ...['apply', '-f', '-', '--base', 'base.yaml'],
      ...(draft.isNew ? [] : ['--prune']),
      ...(checksPrograms ? ['--check-programs'] : []),
    ],
    input: yaml,
    files: { 'base.yaml': new TextEncoder().encode(base) },
  }
}

/**
 * Return the object with the stored resource version, so that the write succeeds only while that version is
 * current.
 */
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
