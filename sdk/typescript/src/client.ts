/** The common calls to a cluster, which any of its servers can handle. Use `call` for the rest of the API. */

import { randomBytes } from 'node:crypto'
import type { MessageInitShape } from '@bufbuild/protobuf'
import type { Context } from './context.js'
import {
  type ApplyResponse,
  type EventFilterSchema,
  type ListRequestSchema,
  type ListResponse,
  Operations,
  Resources,
  Status,
  type StatusResponse,
  type WatchResponse,
} from './generated/hasys/v1/api_pb.js'
import type {
  KeySchema,
  Object$,
  ObjectSchema,
  Operation,
  OperationSpecSchema,
} from './generated/hasys/v1/objects_pb.js'
import { type CallOptions, Servers } from './servers.js'
import { WatchMerger } from './watching.js'

export class Client extends Servers {
  constructor(context: Context) {
    super(context)
  }

  [Symbol.dispose](): void {
    this.close()
  }

  /** Store all objects or none. Throws `Invalid` with the faults if the input is invalid. */
  apply(
    objects: MessageInitShape<typeof ObjectSchema>[],
    { dryRun = false, prune = false, ...options }: CallOptions & { dryRun?: boolean; prune?: boolean } = {},
  ): Promise<ApplyResponse> {
    return this.call(Resources.method.apply, { objects, dryRun, prune }, { ...options, changes: !dryRun })
  }

  /** Return one object, such as `{ kind: "VirtualIP", group: "web", name: "ip" }`. Throws `NotFound`. */
  get(key: MessageInitShape<typeof KeySchema>, options?: CallOptions): Promise<Object$> {
    return this.call(Resources.method.get, { key }, options)
  }

  /** List the objects of a kind in a group. An empty kind or group selects all. */
  list(
    request: MessageInitShape<typeof ListRequestSchema> = {},
    options?: CallOptions,
  ): Promise<ListResponse> {
    return this.call(Resources.method.list, request, options)
  }

  async delete(key: MessageInitShape<typeof KeySchema>, options?: CallOptions): Promise<void> {
    await this.call(Resources.method.delete, { key }, { ...options, changes: true })
  }

  /**
   * Request an operation such as a switchover or a failover. The operation is created at most once, however
   * often the connection breaks.
   */
  createOperation(
    spec: MessageInitShape<typeof OperationSpecSchema>,
    options?: CallOptions,
  ): Promise<Operation> {
    const request = { spec, requestId: randomBytes(12).toString('hex') }
    return this.call(Operations.method.create, request, { ...options, changes: true })
  }

  /** Return the status that `hasys status` shows. */
  status(group = '', options?: CallOptions): Promise<StatusResponse> {
    return this.call(Status.method.get, { group }, options)
  }

  /**
   * Yield the current status, then again after each change and once a second. If a server is lost, the stream
   * continues on another one.
   */
  watchStatus(group = '', options?: CallOptions): AsyncGenerator<StatusResponse> {
    return this.follow(Status.method.watch, () => ({ group }), options)
  }

  /**
   * Yield the existing objects as ADDED, then SYNCED, then each change. The stream has no gaps or duplicates,
   * however often the connection breaks. With `events.after`, it starts with the events after that one.
   */
  async *watch(
    { kinds = [], group = '', labels = {}, events }: Watched = {},
    options?: CallOptions,
  ): AsyncGenerator<WatchResponse> {
    const merger = new WatchMerger()
    const request = () => {
      if (!merger.version) merger.startRelist()
      const after = merger.cursor || events?.after || ''
      return { kinds, group, labels, events: { ...events, after }, from: merger.version }
    }
    for await (const response of this.follow(Resources.method.watch, request, {
      ...options,
      relist: () => merger.startRelist(),
    })) {
      const merged = merger.merge(response)
      if (merged.changes.length || merged.missedEvents) yield merged
    }
  }
}

export interface Watched {
  /** Kinds as written in manifests: `["Group", "Event"]`. If empty, all kinds are watched. */
  kinds?: string[]
  group?: string
  /** Watch only the objects that have all of these labels. */
  labels?: { [key: string]: string }
  events?: MessageInitShape<typeof EventFilterSchema> & { after?: string }
}
