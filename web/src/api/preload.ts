// Access to the requests that public/first.js started while the application was still loading.
import { fromBinary } from '@bufbuild/protobuf'
import { type Live, LiveSchema } from '../generated/hasys/manager/v1/manager_pb'

interface Preload {
  socket: WebSocket
  /** The messages received so far. */
  messages: ArrayBuffer[]
  firstMessage: Promise<ArrayBuffer | undefined>
  visitor: Promise<Response>
  /** True if the first message of the stream has already been consumed. */
  firstMessageConsumed?: boolean
}

declare global {
  interface Window {
    hasysFirst?: Preload
  }
}

/** How long the first render waits for the first snapshot. */
const FIRST_MESSAGE_TIMEOUT_MS = 700

/**
 * Return the first message of the live stream, or undefined if it does not arrive in time. The page then
 * renders without it.
 */
export async function waitForFirstMessage(): Promise<Live | undefined> {
  const timeout = new Promise<undefined>((resolve) => setTimeout(resolve, FIRST_MESSAGE_TIMEOUT_MS))
  const preload = window.hasysFirst
  const data = await Promise.race([preload?.firstMessage, timeout])
  if (!preload || !data) return undefined
  preload.messages.shift()
  preload.firstMessageConsumed = true
  return decodeLiveMessage(data)
}

/** Return the pending response of `Door.Look`, which identifies the current user. */
export function getPreloadedVisitor(): Promise<Response> | undefined {
  return window.hasysFirst?.visitor
}

/**
 * Hand the preloaded stream to the first caller. Return undefined to later callers, and if the stream has
 * closed.
 */
export function takePreloadedStream(): Preload | undefined {
  const preload = window.hasysFirst
  window.hasysFirst = undefined
  return preload && preload.socket.readyState <= WebSocket.OPEN ? preload : undefined
}

export const decodeLiveMessage = (data: ArrayBuffer) => fromBinary(LiveSchema, new Uint8Array(data))
