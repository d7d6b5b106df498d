// Unsaved edits outlive the form that shows them, so that a visit to another page or tab loses nothing.
import { useEffect, useSyncExternalStore } from 'react'
import { useVisitor } from '../state/visitor'

interface Entry {
  readonly value: unknown
  readonly isUnsaved: boolean
}

const entries = new Map<string, Entry>()
const listeners = new Set<() => void>()

function subscribe(listener: () => void): () => void {
  listeners.add(listener)
  return () => listeners.delete(listener)
}

const confirmUnload = (event: BeforeUnloadEvent) => event.preventDefault()

function store(key: string, entry?: Entry): void {
  if (entry) entries.set(key, entry)
  else entries.delete(key)
  // The listener exists only while it is needed, because it disables the browser's back/forward cache.
  if ([...entries.values()].some(({ isUnsaved }) => isUnsaved))
    addEventListener('beforeunload', confirmUnload)
  else removeEventListener('beforeunload', confirmUnload)
  for (const listener of listeners) listener()
}

/**
 * Like `useState`, but all forms with the same `scope` share the value. While `isUnsaved` holds for it, the value
 * stays after the form has closed, and the browser asks before it closes or reloads the page.
 */
export function useUnsavedEdits<T>(
  scope: readonly string[],
  initial: T,
  isUnsaved: (value: T) => boolean,
): [T, (next: T | ((current: T) => T)) => void] {
  const key = JSON.stringify([useVisitor().name, ...scope]) // The next user of this browser tab starts afresh.
  const entry = useSyncExternalStore(subscribe, () => entries.get(key))
  useEffect(
    () => () => {
      if (!entries.get(key)?.isUnsaved) store(key)
    },
    [key],
  )
  const set = (next: T | ((current: T) => T)) => {
    const current = (entries.get(key)?.value ?? initial) as T
    const value = next instanceof Function ? next(current) : next
    store(key, { value, isUnsaved: isUnsaved(value) })
  }
  return [(entry?.value ?? initial) as T, set]
}

export const hasEntries = (values: object) => Object.keys(values).length > 0
