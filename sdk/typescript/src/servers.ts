/** Selects a responsive server, prefers the leader, and retries the calls that are safe to retry. */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type {
  DescMessage,
  DescMethodStreaming,
  DescMethodUnary,
  MessageInitShape,
  MessageShape,
} from '@bufbuild/protobuf'
import type { Transport } from '@connectrpc/connect'
import { createGrpcTransport } from '@connectrpc/connect-node'
import { Connection } from './connection.js'
import type { Context } from './context.js'
import {
  fromStatus,
  type HasysError,
  NoMajority,
  NotFound,
  Refused,
  Relist,
  TimedOut,
  Unavailable,
  Unknown,
} from './errors.js'

/** The default timeout of one call in milliseconds, including all retries. */
export const TIMEOUT = 5_000
/** A server that takes longer to connect counts as down. */
const CONNECT_TIMEOUT_MS = 1_000
/** After this delay, the next server is tried in parallel with one that has not responded. */
const STAGGER_MS = 150
/** A server that failed is tried last for this long, because it may be partitioned while others are not. */
const AVOID_MS = 2_000
/** Other servers are tried for this long if one reports no majority, because only that one may be cut off. */
const NO_MAJORITY_RETRY_MS = 1_200
const [INITIAL_BACKOFF_MS, MAX_BACKOFF_MS] = [20, 200]

interface Server {
  readonly target: string
  readonly connection: Connection
  readonly transport: Transport
  avoidUntil: number
}

export interface CallOptions {
  /** The timeout in milliseconds. */
  timeout?: number
  signal?: AbortSignal
}

export class Servers {
  readonly #servers: readonly Server[]
  #preferred: Server
  #closed = new AbortController()

  constructor(context: Context) {
    this.#servers = context.servers.map((target) => createServer(target, context))
    const [first] = this.#servers
    if (!first) throw new Refused('the context lists no servers')
    this.#preferred = first
  }

  close(): void {
    this.#closed.abort()
    for (const server of this.#servers) server.connection.close()
  }

  /**
   * Make one call, and retry it until the timeout while servers are unavailable. A call with `changes`
   * carries a request ID, so that servers can detect a repetition.
   */
  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    { timeout = TIMEOUT, signal, changes = false }: CallOptions & { changes?: boolean } = {},
  ): Promise<MessageShape<O>> {
    const headers = changes ? { 'hasys-request': randomBytes(12).toString('hex') } : undefined
    const started = performance.now()
    const remaining = () => started + timeout - performance.now()
    const backoff = new Backoff()
    let lastError: HasysError | undefined
    let responseLost = false
    while (remaining() > 0) {
      let server: Server | undefined
      try {
        server = await this.#pickServer()
        const response = await server.transport.unary(
          method,
          this.#withCloseSignal(signal),
          Math.max(1, Math.ceil(remaining())),
          headers,
          request,
        )
        this.#preferLeader(response.trailer.get('hasys-leader'))
        return response.message
      } catch (e) {
        signal?.throwIfAborted()
        const error = fromStatus(e)
        if (server) server.avoidUntil = performance.now() + AVOID_MS
        if (error instanceof TimedOut)
          throw new TimedOut(`no response within ${timeout / 1000} s; the request may still be applied`)
        if (error instanceof Refused) {
          if (responseLost && changes && !(error instanceof NotFound))
            throw new TimedOut(
              `an earlier attempt may have been applied, but its response was lost; the retry failed: ${error.message}`,
            )
          throw error
        }
        if (this.#closed.signal.aborted) throw error
        responseLost ||= error instanceof Unknown
        lastError = error
        if (error instanceof NoMajority && performance.now() - started >= NO_MAJORITY_RETRY_MS) break
      }
      await backoff.wait(remaining(), signal)
    }
    if (responseLost)
      throw new TimedOut(
        `no response within ${timeout / 1000} s; the request may have been applied: ${lastError?.message}`,
      )
    throw lastError ?? new TimedOut(`no server responded within ${timeout / 1000} s`)
  }

  /**
   * Yield the responses of an endless stream, and reopen the stream whenever it breaks. The `relist` callback
   * must make the next request start with a full list.
   */
  async *follow<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>,
    request: () => MessageInitShape<I>,
    { signal, timeout = TIMEOUT, relist = () => {} }: CallOptions & { relist?: () => void } = {},
  ): AsyncGenerator<MessageShape<O>> {
    const deadline = performance.now() + timeout
    const backoff = new Backoff()
    let everReceived = false
    for (;;) {
      let server: Server | undefined
      let received = false
      try {
        server = await this.#pickServer()
        const requests = (async function* () {
          yield request()
        })()
        const stream = await server.transport.stream(
          method,
          this.#withCloseSignal(signal),
          undefined,
          undefined,
          requests,
        )
        for await (const response of stream.message) {
          everReceived = received = true
          backoff.reset()
          yield response
        }
      } catch (e) {
        signal?.throwIfAborted()
        const error = fromStatus(e)
        if (error instanceof Relist) {
          relist()
          continue
        }
        if (error instanceof Refused || this.#closed.signal.aborted) throw error
        if (server && !received) server.avoidUntil = performance.now() + AVOID_MS
        if (!everReceived && performance.now() >= deadline) throw error
      }
      await backoff.wait(Infinity, signal)
    }
  }

  #withCloseSignal(signal?: AbortSignal): AbortSignal {
    return signal ? AbortSignal.any([signal, this.#closed.signal]) : this.#closed.signal
  }

  #preferLeader(leader: string | null): void {
    const targets = leader?.split(',') ?? []
    this.#preferred = this.#servers.find((server) => targets.includes(server.target)) ?? this.#preferred
  }

  /** Return the preferred server if it is connected, or else the first of staggered attempts to connect. */
  async #pickServer(): Promise<Server> {
    const now = performance.now()
    const rank = (server: Server) =>
      Math.max(server.avoidUntil, now) + (server === this.#preferred ? 0 : 1e-3)
    const ranked = [...this.#servers].sort((a, b) => rank(a) - rank(b))
    const [first] = ranked
    if (first?.connection.isOpen) return first
    const stop = new AbortController()
    const attempts = ranked.map(async (server, index) => {
      await sleep(index * STAGGER_MS, undefined, { signal: stop.signal, ref: true })
      const connected = await Promise.race([
        server.connection.connect(),
        sleep(CONNECT_TIMEOUT_MS, false, { signal: stop.signal }),
      ])
      if (connected) return server
      throw new Unavailable(server.target)
    })
    try {
      const winner = await Promise.any(attempts)
      this.#preferred = winner
      return winner
    } catch {
      throw new Unavailable(
        `no server is reachable: tried ${this.#servers.map((server) => server.target).join(', ')}`,
      )
    } finally {
      stop.abort()
    }
  }
}

/** Exponential backoff with jitter, so that clients do not retry in lockstep. */
class Backoff {
  #delay = INITIAL_BACKOFF_MS

  reset(): void {
    this.#delay = INITIAL_BACKOFF_MS
  }

  async wait(limit: number, signal?: AbortSignal): Promise<void> {
    const length = this.#delay * (0.5 + Math.random() / 2)
    this.#delay = Math.min(2 * this.#delay, MAX_BACKOFF_MS)
    await sleep(Math.max(0, Math.min(length, limit)), undefined, { signal })
  }
}

function createServer(target: string, context: Context): Server {
  const baseUrl = `https://${target}`
  const connection = new Connection(baseUrl, context)
  return {
    target,
    connection,
    transport: createGrpcTransport({ baseUrl, sessionManager: connection }),
    avoidUntil: 0,
  }
}
