// What somebody changes on a page before it is saved, beside what the cluster has stored.
import { useQuery, useQueryClient } from '@tanstack/react-query'
import { useCallback, useMemo, useState } from 'react'
import { ask, Refused } from '../api/client'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { type ApplyResponse, Resources } from '../generated/hasys/v1/api_pb'
import type { Object$ } from '../generated/hasys/v1/objects_pb'
import { type Change, changesOf, keyOf, type Manifest } from './manifests'

const ATTEMPTS = 4

interface Known {
  readonly objects: readonly Object$[]
  readonly manifests: readonly Manifest[]
}

/** Kinds that concern every group. */
const OF_CLUSTER = ['Cluster', 'Fencing']

/** A group with all that belongs to it; without a name the settings of the cluster itself. */
export async function known(cluster: string, group: string): Promise<Known> {
  const asked = group ? [{ group }] : OF_CLUSTER.map((kind) => ({ kind }))
  const answers = await Promise.all(asked.map((one) => ask(Resources.method.list, one, cluster)))
  const own = answers
    .flatMap(({ objects }) => objects)
    .filter(({ kind }) => kind.case !== 'event' && kind.case !== 'operation')
  if (!own.length) return { objects: [], manifests: [] }
  const { json } = await ask(Manifests.method.write, { objects: own })
  return { objects: own, manifests: JSON.parse(json) }
}

export interface Draft {
  readonly cluster: string
  /** Empty: the settings of the cluster itself, or `fresh`. */
  readonly group: string
  /** As stored when the page was opened; undefined: not heard yet. */
  readonly before?: readonly Manifest[]
  readonly items: readonly Manifest[]
  readonly changes: readonly Change[]
  readonly trouble: string
  /** Of groups that are not there yet: nothing is compared, and nothing goes. */
  readonly fresh?: boolean
  set(items: readonly Manifest[]): void
  /** One object, under the name that it had. */
  put(item: Manifest, earlier?: Manifest): void
  undo?: () => void
  redo?: () => void
  /** Forget all changes, and read what is stored now. */
  reset(): Promise<void>
}

export function useDraft(cluster: string, group: string): Draft {
  const queries = useQueryClient()
  const key = useMemo(() => ['draft', cluster, group], [cluster, group])
  const stored = useQuery({
    queryKey: key,
    queryFn: () => known(cluster, group),
    staleTime: Number.POSITIVE_INFINITY, // what somebody edits does not change below his hands
    gcTime: 0,
  })
  const [{ past, future }, setCourse] = useState<{ past: Course; future: Course }>({ past: [], future: [] })
  const before = stored.data?.manifests
  const items = past.at(-1) ?? before ?? []
  const changes = useMemo(() => changesOf(before ?? [], items), [before, items])
  const set = useCallback(
    (next: readonly Manifest[]) => setCourse((known) => ({ past: [...known.past, next], future: [] })),
    [],
  )
  return {
    cluster,
    group,
    before,
    items,
    changes,
    trouble: stored.error?.message ?? '',
    set,
    put: (item, earlier = item) =>
      set(
        items.some((one) => keyOf(one) === keyOf(earlier))
          ? items.map((one) => (keyOf(one) === keyOf(earlier) ? item : one))
          : [...items, item],
      ),
    undo: past.length ? () => setCourse({ past: past.slice(0, -1), future: [items, ...future] }) : undefined,
    redo: future.length
      ? () => setCourse({ past: [...past, ...future.slice(0, 1)], future: future.slice(1) })
      : undefined,
    async reset() {
      await queries.refetchQueries({ queryKey: key })
      setCourse({ past: [], future: [] })
    },
  }
}

type Course = readonly (readonly Manifest[])[]

/** Of new groups, made elsewhere: by questions or from a text. */
export function freshDraft(cluster: string, items: readonly Manifest[], set: Draft['set'] = () => {}): Draft {
  return {
    cluster,
    group: '',
    before: [],
    items,
    changes: changesOf([], items),
    trouble: '',
    fresh: true,
    set,
    put: () => {},
    reset: async () => set([]),
  }
}

/** As one text, which the manager reads like a file. */
export const textOf = (items: readonly Manifest[]) => items.map((one) => JSON.stringify(one)).join('\n---\n')

/** Somebody else saved the same group since the page was opened. */
export class Overtaken extends Error {}

/** Store them all, or nothing, unless somebody else has changed any of them meanwhile. Raises `Overtaken`, `Refused`. */
export async function save(draft: Draft, objects: readonly Object$[]): Promise<ApplyResponse> {
  if (draft.fresh) return ask(Resources.method.apply, { objects: [...objects] }, draft.cluster)
  for (let attempt = 1; ; attempt++) {
    const now = await known(draft.cluster, draft.group)
    if (changesOf(draft.before ?? [], now.manifests).length) throw new Overtaken()
    try {
      const request = { objects: objects.map((one) => conditional(one, now.objects)), prune: true }
      const done = await ask(Resources.method.apply, request, draft.cluster)
      for (const { before, after } of draft.group ? [] : draft.changes)
        if (before && !after)
          await ask(
            Resources.method.delete,
            { key: { kind: before.kind, name: before.metadata.name } },
            draft.cluster,
          )
      return done
    } catch (error) {
      // The version of an object grows with its state too: then it is no change of anybody's.
      if (!(error instanceof Refused && error.code === 'conflict') || attempt === ATTEMPTS) throw error
    }
  }
}

/** The same object, to be stored only while the known version of it is the present one. */
function conditional(object: Object$, known: readonly Object$[]): Object$ {
  const old = known.find(
    ({ kind }) =>
      kind.case === object.kind.case && kind.value?.metadata?.name === object.kind.value?.metadata?.name,
  )
  const { kind } = object
  if (!kind.value?.metadata || !old) return object
  const metadata = {
    ...kind.value.metadata,
    resourceVersion: old.kind.value?.metadata?.resourceVersion ?? 0n,
  }
  return { ...object, kind: { case: kind.case, value: { ...kind.value, metadata } } } as Object$
}
