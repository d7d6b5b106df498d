// What public/first.js asked for while this page was still on its way.
import { fromBinary } from '@bufbuild/protobuf'
import { type Live, LiveSchema } from '../generated/hasys/manager/v1/manager_pb'

interface First {
  socket: WebSocket
  /** Messages that came so far. */
  heard: ArrayBuffer[]
  picture: Promise<ArrayBuffer | undefined>
  visitor: Promise<Response>
  /** Its first message was taken already. */
  begun?: boolean
}

declare global {
  interface Window {
    hasysFirst?: First
  }
}

/** Milliseconds that the first drawing waits for the picture. */
const PATIENCE = 700

/** The first message of the stream; undefined: there is none yet, the page is drawn without. */
export async function firstPicture(): Promise<Live | undefined> {
  const late = new Promise<undefined>((done) => setTimeout(done, PATIENCE))
  const first = window.hasysFirst
  const data = await Promise.race([first?.picture, late])
  if (!first || !data) return undefined
  first.heard.shift()
  first.begun = true
  return read(data)
}

/** Who looks at the page: the answer of `Door.Look`. */
export function firstVisitor(): Promise<Response> | undefined {
  return window.hasysFirst?.visitor
}

/** The stream, for whoever takes it first, unless it has ended. */
export function takeStream(): First | undefined {
  const first = window.hasysFirst
  window.hasysFirst = undefined
  return first && first.socket.readyState <= WebSocket.OPEN ? first : undefined
}

export const read = (data: ArrayBuffer) => fromBinary(LiveSchema, new Uint8Array(data))
