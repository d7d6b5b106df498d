// What public/first.js asked for while this page was still on its way.
import { fromBinary } from '@bufbuild/protobuf'
import { type Live, LiveSchema } from '../generated/hasys/manager/v1/manager_pb'

interface Preload {
  socket: WebSocket
  /** Messages that came so far. */
  messages: ArrayBuffer[]
  firstMessage: Promise<ArrayBuffer | undefined>
  visitor: Promise<Response>
  /** Its first message was taken already. */
  firstMessageConsumed?: boolean
}

declare global {
  interface Window {
    hasysFirst?: Preload
  }
}

/** Milliseconds that the first drawing waits for the picture. */
const FIRST_MESSAGE_TIMEOUT_MS = 700

/** The first message of the stream; undefined: there is none yet, the page is drawn without. */
export async function waitForFirstMessage(): Promise<Live | undefined> {
  const timeout = new Promise<undefined>((resolve) => setTimeout(resolve, FIRST_MESSAGE_TIMEOUT_MS))
  const preload = window.hasysFirst
  const data = await Promise.race([preload?.firstMessage, timeout])
  if (!preload || !data) return undefined
  preload.messages.shift()
  preload.firstMessageConsumed = true
  return decodeLiveMessage(data)
}

/** Who looks at the page: the answer of `Door.Look`. */
export function getPreloadedVisitor(): Promise<Response> | undefined {
  return window.hasysFirst?.visitor
}

/** The stream, for whoever takes it first, unless it has ended. */
export function takePreloadedStream(): Preload | undefined {
  const preload = window.hasysFirst
  window.hasysFirst = undefined
  return preload && preload.socket.readyState <= WebSocket.OPEN ? preload : undefined
}

export const decodeLiveMessage = (data: ArrayBuffer) => fromBinary(LiveSchema, new Uint8Array(data))
