// Calls to the manager, and through it to a cluster. What they take and give is generated from proto/.
import {
  create,
  type DescMessage,
  type DescMethodUnary,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from '@bufbuild/protobuf'
import { type Refusal, RefusalSchema } from '../generated/hasys/manager/v1/manager_pb'
import { ROOT } from './basePath'

const FORM = 'application/protobuf'

/** A call that was answered with a no, or with nothing. `message` is a sentence for people, in English. */
export class Refused extends Error {
  constructor(
    readonly code: string,
    message: string,
    readonly refusal?: Refusal,
  ) {
    super(message)
  }
}

let token = ''
let whenLoggedOut = async () => false

/** The token of the visitor: every call but the first ones needs it. */
export function useToken(given: string) {
  token = given
}

/** What to do when the manager says that the session is over. True: the same person is in again, by another tab. */
export function onLoggedOut(act: () => Promise<boolean>) {
  whenLoggedOut = act
}

/** Ask the manager: `ask(Door.method.look, {})`. With the id of a cluster: ask that, with the person's rights. */
export async function ask<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  cluster?: string,
): Promise<MessageShape<O>> {
  const service = `${method.parent.typeName}/${method.name}`
  const path =
    ROOT +
    (cluster === undefined ? `/api/${service}` : `/api/clusters/${encodeURIComponent(cluster)}/${service}`)
  const body = toBinary(method.input, create(method.input, request)) as Uint8Array<ArrayBuffer>
  const call = () => {
    const headers: Record<string, string> = { 'Content-Type': FORM }
    if (token) headers['Hasys-Token'] = token
    return answered(method, fetch(path, { method: 'POST', headers, body, credentials: 'same-origin' }))
  }
  try {
    return await call()
  } catch (error) {
    if (error instanceof Refused && error.code === 'unauthenticated' && (await whenLoggedOut())) return call()
    throw error
  }
}

/** What a call that is under way gives. */
export async function answered<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  call: Promise<Response>,
): Promise<MessageShape<O>> {
  let answer: Response
  let bytes: Uint8Array
  try {
    answer = await call
    bytes = new Uint8Array(await answer.arrayBuffer())
  } catch {
    throw new Refused('unreached', 'the manager does not answer')
  }
  if (answer.ok) return fromBinary(method.output, bytes)
  throw refusal(answer, bytes)
}

function refusal(answer: Response, bytes: Uint8Array): Refused {
  if (answer.headers.get('Content-Type')?.startsWith(FORM)) {
    const told = fromBinary(RefusalSchema, bytes)
    return new Refused(told.code, told.message, told)
  }
  return new Refused('unknown', `the manager answered with status ${answer.status}`)
}
