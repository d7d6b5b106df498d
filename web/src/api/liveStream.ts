// The stream of /api/live: opened again whenever it ends or falls silent.
import type { Live } from '../generated/hasys/manager/v1/manager_pb'
import { ROOT } from './basePath'
import { read, takeStream } from './preload'

/** One comes each second. After so many milliseconds without any the stream counts as dead. */
export const DEAD = 5000
const FIRST_PAUSE = 300
const LONGEST_PAUSE = 5000
/** The manager closes with it when the session is over. */
const ENDED = 4401

export interface Listener {
  /** `first`: it has everything; forget what was known. */
  heard(message: Live, first: boolean): void
  ended(): void
}

/** Listen until the function that is returned is called. */
export function listen(listener: Listener, address = liveAddress()): () => void {
  let socket: WebSocket | undefined
  let timer: ReturnType<typeof setTimeout> | undefined
  let pause = FIRST_PAUSE
  let over = false

  const later = (act: () => void, milliseconds: number) => {
    clearTimeout(timer)
    timer = setTimeout(act, milliseconds)
  }
  const again = () => {
    if (over) return
    drop()
    later(open, pause)
    pause = Math.min(pause * 2, LONGEST_PAUSE)
  }
  const drop = () => {
    if (!socket) return
    socket.onmessage = socket.onclose = null
    socket.close()
    socket = undefined
  }
  const open = () => {
    const begun = takeStream()
    let first = !begun?.begun
    socket = begun?.socket ?? new WebSocket(address)
    socket.binaryType = 'arraybuffer'
    later(again, DEAD)
    const hear = (data: ArrayBuffer) => {
      listener.heard(read(data), first)
      first = false
      pause = FIRST_PAUSE
      later(again, DEAD)
    }
    begun?.heard.forEach(hear)
    socket.onmessage = (event) => hear(event.data)
    socket.onclose = (event) => {
      if (event.code === ENDED) {
        over = true
        clearTimeout(timer)
        listener.ended()
      } else again()
    }
  }
  // A laptop that wakes up, or a cable that is back: no reason to wait.
  const atOnce = () => {
    if (over || socket?.readyState === WebSocket.OPEN) return
    pause = FIRST_PAUSE
    again()
  }
  window.addEventListener('online', atOnce)
  open()
  return () => {
    over = true
    clearTimeout(timer)
    window.removeEventListener('online', atOnce)
    drop()
  }
}

function liveAddress(): string {
  return `${location.protocol === 'http:' ? 'ws' : 'wss'}://${location.host}${ROOT}/api/live`
}
