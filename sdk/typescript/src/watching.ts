/** Merges the parts of an interrupted watch into one stream without gaps or duplicates. */

import { create } from '@bufbuild/protobuf'
import {
  type Change,
  ChangeSchema,
  WatchResponse_Type as Type,
  type WatchResponse,
  WatchResponseSchema,
} from './generated/hasys/v1/api_pb.js'
import type { Metadata, Object$ } from './generated/hasys/v1/objects_pb.js'

/**
 * Tracks the objects that the consumer has seen. After `startRelist`, the following responses are a full
 * list. Only the differences are passed on, and objects missing from the list are reported as DELETED before
 * SYNCED.
 */
export class WatchMerger {
  /** The version to resume from. It is 0 while a list is incomplete. */
  version = 0n
  /** The last event that the consumer has seen, or empty if there is none. */
  cursor = ''
  readonly #known = new Map<string, Object$>()
  #unseen = new Set<string>()
  #lastEvent: readonly [bigint, bigint] = [0n, 0n]
  #listing = true

  startRelist(): void {
    this.#listing = true
    this.#unseen = new Set(this.#known.keys())
    this.version = 0n
  }

  merge(response: WatchResponse): WatchResponse {
    const merged = create(WatchResponseSchema, {
      resourceVersion: response.resourceVersion,
      missedEvents: response.missedEvents,
    })
    for (const change of response.changes) {
      if (change.type === Type.SYNCED) {
        for (const key of [...this.#unseen].sort()) merged.changes.push(this.#forget(key))
        this.#unseen.clear()
        this.#listing = false
        merged.changes.push(change)
      } else if (change.type === Type.PROGRESS) this.#listing = false
      else merged.changes.push(...this.#mergeChange(change))
    }
    if (!this.#listing) this.version = response.resourceVersion
    return merged
  }

  *#mergeChange(change: Change): Generator<Change> {
    const metadata = change.object?.kind.value?.metadata
    if (!change.object || !metadata) return
    if (change.object.kind.case === 'event') {
      if (this.#isNewEvent(metadata)) yield change
      return
    }
    const key = `${change.object.kind.case}/${metadata.group}/${metadata.name}`
    this.#unseen.delete(key)
    let known = this.#known.get(key)?.kind.value?.metadata
    if (change.type === Type.DELETED) {
      if (known && this.#known.delete(key)) yield change
      return
    }
    if (known && known.uid !== metadata.uid) {
      yield this.#forget(key) // The object was deleted and recreated during the interruption.
      known = undefined
    }
    if (known && known.resourceVersion >= metadata.resourceVersion) return
    this.#known.set(key, change.object)
    yield create(ChangeSchema, { type: known ? Type.MODIFIED : Type.ADDED, object: change.object })
  }

  /** Compare versions first, because a restore from a backup restarts event numbers but not versions. */
  #isNewEvent({ name, resourceVersion }: Metadata): boolean {
    const [version, number] = this.#lastEvent
    const eventNumber = BigInt(name.slice(1))
    if (resourceVersion < version || (resourceVersion === version && eventNumber <= number)) return false
    this.#lastEvent = [resourceVersion, eventNumber]
    this.cursor = `e${eventNumber}@${resourceVersion}`
    return true
  }

  #forget(key: string): Change {
    const object = this.#known.get(key)
    this.#known.delete(key)
    return create(ChangeSchema, { type: Type.DELETED, object })
  }
}
