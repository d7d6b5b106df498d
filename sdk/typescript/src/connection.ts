/**
 * The HTTP/2 connection to one server, which is reopened on demand.
 *
 * It replaces `Http2SessionManager` of connect-node 2.1, which mishandles broken connections. That class
 * removes its error listener from a session that has yet to emit its error, which terminates the process. It
 * also waits forever if a connection closes during a ping, or if a TLS handshake never completes.
 */

import * as http2 from 'node:http2'
import type { Context } from './context.js'

/** A ping is sent after this much silence. With the timeout, it detects a frozen server in about a second. */
const PING_INTERVAL_MS = 500
const PING_TIMEOUT_MS = 600
/** An attempt to connect is abandoned after this time, so that the next attempt uses a new socket. */
const HANDSHAKE_TIMEOUT_MS = 5_000
/** A session without streams is closed after this time. */
const IDLE_TIMEOUT_MS = 10_000

/** Implements the session manager interface of connect-node's transports. */
export class Connection {
  readonly authority: string
  readonly #context: Context
  #session: Session | undefined
  #closed = false

  constructor(url: string, context: Context) {
    this.authority = new URL(url).origin
    this.#context = context
  }

  get isOpen(): boolean {
    return this.#session?.isOpen ?? false
  }

  /** Connect if necessary, and return whether the server is responsive. */
  connect(): Promise<boolean> {
    return this.#currentSession().verify()
  }

  async request(
    method: string,
    path: string,
    headers: http2.OutgoingHttpHeaders,
    options: http2.ClientSessionRequestOptions,
  ): Promise<http2.ClientHttp2Stream> {
    let session = this.#currentSession()
    const wasOpen = session.isOpen
    let responsive = await session.verify()
    if (!responsive && wasOpen && !this.#closed) {
      // Nothing has been sent yet, so a connection that broke while idle need not fail the request.
      session = this.#currentSession()
      responsive = await session.verify()
    }
    if (!responsive) throw session.error
    return session.request({ ...headers, ':method': method, ':path': path }, options)
  }

  notifyResponseByteRead(stream: http2.ClientHttp2Stream): void {
    this.#session?.onData(stream)
  }

  close(): void {
    this.#closed = true
    this.#session?.destroy(new Error('the client was closed'))
  }

  #currentSession(): Session {
    if (!this.#session || this.#session.isClosed) this.#session = new Session(this.authority, this.#context)
    return this.#session
  }
}

/** One HTTP/2 session with its pings and timeouts. It is never reused after a failure. */
class Session {
  /** The reason why the session ended. */
  error = new Error('the connection was closed')
  readonly #session: http2.ClientHttp2Session
  readonly #socketAbort = new AbortController()
  /** The callbacks that wait for the handshake or for the response to a ping. */
  readonly #waiters: (() => void)[] = []
  #streamCount = 0
  #lastResponseAt = -Infinity
  #awaitingResponse = true
  /** The only timer. Depending on the state, it sends a ping or ends the session. */
  #timer: NodeJS.Timeout | undefined

  constructor(authority: string, { ca, certificate, key }: Context) {
    const options = { ca, cert: certificate, key, signal: this.#socketAbort.signal }
    this.#session = http2.connect(authority, options)
    // The error listener is never removed, because a session emits its error some time after it is destroyed.
    this.#session.on('error', (error) => this.destroy(error))
    this.#session.on('close', () => this.destroy(this.error))
    this.#session.on('connect', () => this.#onResponse())
    this.#destroyAfter(HANDSHAKE_TIMEOUT_MS, 'the connection attempt timed out')
  }

  get isClosed(): boolean {
    return this.#session.closed || this.#session.destroyed
  }

  get isOpen(): boolean {
    return !this.isClosed && !this.#session.connecting
  }

  /** Return whether the server is responsive. Ping it first unless it has responded recently. */
  async verify(): Promise<boolean> {
    if (!this.isClosed && performance.now() - this.#lastResponseAt > PING_INTERVAL_MS) {
      this.#session.ref()
      await new Promise<void>((resolve) => {
        this.#waiters.push(resolve)
        this.#ping()
      })
    }
    return this.isOpen
  }

  request(
    headers: http2.OutgoingHttpHeaders,
    options: http2.ClientSessionRequestOptions,
  ): http2.ClientHttp2Stream {
    const stream = this.#session.request(headers, options)
    this.#streamCount++
    this.#schedule()
    stream.once('response', () => this.#onResponse())
    stream.once('close', () => {
      this.#streamCount--
      this.#schedule()
    })
    return stream
  }

  onData(stream: http2.ClientHttp2Stream): void {
    if (stream.session === this.#session) this.#onResponse()
  }

  destroy(error: Error): void {
    if (this.#socketAbort.signal.aborted) return
    this.error = error
    clearTimeout(this.#timer)
    this.#session.destroy(error, http2.constants.NGHTTP2_CANCEL)
    this.#socketAbort.abort() // The session alone would keep its socket until pending writes have finished.
    this.#wakeWaiters()
  }

  #ping(): void {
    if (this.#awaitingResponse || this.#session.destroyed) return
    this.#awaitingResponse = true
    this.#destroyAfter(PING_TIMEOUT_MS, 'the server did not respond to a ping')
    this.#session.ping((error) => {
      if (!error) this.#onResponse()
    })
  }

  #onResponse(): void {
    this.#lastResponseAt = performance.now()
    this.#awaitingResponse = false
    this.#schedule()
    this.#wakeWaiters()
  }

  /** Schedule the next ping or the idle timeout. An idle session does not keep the process alive. */
  #schedule(): void {
    if (this.#awaitingResponse || this.#session.destroyed) return
    if (this.#streamCount === 0) {
      this.#session.unref()
      this.#destroyAfter(IDLE_TIMEOUT_MS, 'the connection was idle')
    } else {
      this.#session.ref()
      this.#setTimer(this.#lastResponseAt + PING_INTERVAL_MS - performance.now(), () => this.#ping())
    }
  }

  #destroyAfter(delay: number, reason: string): void {
    this.#setTimer(delay, () => this.destroy(new Error(reason)))
  }

  #setTimer(delay: number, callback: () => void): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(callback, Math.max(0, delay))
    // The timeout of a pending handshake or ping must fire even if the socket has already closed.
    if (!this.#awaitingResponse) this.#timer.unref()
  }

  #wakeWaiters(): void {
    for (const resolve of this.#waiters.splice(0)) resolve()
  }
}
