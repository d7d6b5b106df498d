// The WebSocket stream of /api/live. It reconnects whenever the connection closes or times out, and when
// the language changes.
import type { Live } from '../generated/hasys/manager/v1/manager_pb'
import { getPreferredLanguage, onLanguageChange } from '../i18n'
import { BASE_PATH } from './basePath'
import { decodeLiveMessage, takePreloadedStream } from './preload'

/** The manager sends a message every second. The connection counts as dead after this long without one. */
export const IDLE_TIMEOUT_MS = 5000
const INITIAL_BACKOFF_MS = 300
const MAX_BACKOFF_MS = 5000
/** The WebSocket close code that the manager sends when the session has ended. */
const SESSION_ENDED_CODE = 4401

export interface StreamListener {
  /** If `isFirst` is true, the message is a full snapshot and replaces all earlier state. */
  onMessage(message: Live, isFirst: boolean): void
  onSessionEnded(): void
}

/** Open the stream and return a function that closes it. */
export function openLiveStream(listener: StreamListener): () => void {
  let socket: WebSocket | undefined
  let timer: ReturnType<typeof setTimeout> | undefined
  let backoff = INITIAL_BACKOFF_MS
  let stopped = false

  const schedule = (callback: () => void, milliseconds: number) => {
    clearTimeout(timer)
    timer = setTimeout(callback, milliseconds)
  }
  const reconnect = () => {
    if (stopped) return
    disconnect()
    schedule(connect, backoff)
    backoff = Math.min(backoff * 2, MAX_BACKOFF_MS)
  }
  const disconnect = () => {
    if (!socket) return
    socket.onmessage = socket.onclose = null
    socket.close()
    socket = undefined
  }
  const connect = () => {
    const preloaded = takePreloadedStream()
    let isFirst = !preloaded?.firstMessageConsumed
    socket = preloaded?.socket ?? new WebSocket(getLiveUrl())
    socket.binaryType = 'arraybuffer'
    schedule(reconnect, IDLE_TIMEOUT_MS)
    const handleMessage = (data: ArrayBuffer) => {
      listener.onMessage(decodeLiveMessage(data), isFirst)
      isFirst = false
      backoff = INITIAL_BACKOFF_MS
      schedule(reconnect, IDLE_TIMEOUT_MS)
    }
    preloaded?.messages.forEach(handleMessage)
    socket.onmessage = (event) => handleMessage(event.data)
    socket.onclose = (event) => {
      if (event.code === SESSION_ENDED_CODE) {
        stopped = true
        clearTimeout(timer)
        listener.onSessionEnded()
      } else reconnect()
    }
  }
  // Skip the backoff when the network returns, for example after a laptop wakes up.
  const reconnectNow = () => {
    if (stopped || socket?.readyState === WebSocket.OPEN) return
    backoff = INITIAL_BACKOFF_MS
    reconnect()
  }
  window.addEventListener('online', reconnectNow)
  // The page keeps its snapshot until the new stream replaces it, so that open forms are not unmounted.
  const stopWatchingLanguage = onLanguageChange(() => {
    if (stopped) return
    disconnect()
    connect()
  })
  connect()
  return () => {
    stopped = true
    clearTimeout(timer)
    window.removeEventListener('online', reconnectNow)
    stopWatchingLanguage()
    disconnect()
  }
}

function getLiveUrl(): string {
  const scheme = location.protocol === 'http:' ? 'ws' : 'wss'
  return `${scheme}://${location.host}${BASE_PATH}/api/live?language=${getPreferredLanguage()}`
}
