// The stream of /api/live: opened again whenever it ends or falls silent.
import type { Live } from '../generated/hasys/manager/v1/manager_pb'
import { BASE_PATH } from './basePath'
import { decodeLiveMessage, takePreloadedStream } from './preload'

/** One comes each second. After so many milliseconds without any the stream counts as dead. */
export const IDLE_TIMEOUT_MS = 5000
const INITIAL_BACKOFF_MS = 300
const MAX_BACKOFF_MS = 5000
/** The manager closes with it when the session is over. */
const SESSION_ENDED_CODE = 4401

export interface StreamListener {
  /** `first`: it has everything; forget what was known. */
  onMessage(message: Live, isFirst: boolean): void
  onSessionEnded(): void
}

/** Listen until the function that is returned is called. */
export function openLiveStream(listener: StreamListener, url = getLiveUrl()): () => void {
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
    socket = preloaded?.socket ?? new WebSocket(url)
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
  // A laptop that wakes up, or a cable that is back: no reason to wait.
  const reconnectNow = () => {
    if (stopped || socket?.readyState === WebSocket.OPEN) return
    backoff = INITIAL_BACKOFF_MS
    reconnect()
  }
  window.addEventListener('online', reconnectNow)
  connect()
  return () => {
    stopped = true
    clearTimeout(timer)
    window.removeEventListener('online', reconnectNow)
    disconnect()
  }
}

function getLiveUrl(): string {
  return `${location.protocol === 'http:' ? 'ws' : 'wss'}://${location.host}${BASE_PATH}/api/live`
}
