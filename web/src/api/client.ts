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
import { BASE_PATH } from './basePath'

const CONTENT_TYPE = 'application/protobuf'

/** A call that was answered with a no, or with nothing. `message` is a sentence for people, in English. */
export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
    readonly refusal?: Refusal,
  ) {
    super(message)
  }
}

let token = ''
let loggedOutHandler = async () => false

/** The token of the visitor: every call but the first ones needs it. */
export function setToken(newToken: string) {
  token = newToken
}

/** What to do when the manager says that the session is over. True: the same person is in again, by another tab. */
export function onLoggedOut(handler: () => Promise<boolean>) {
  loggedOutHandler = handler
}

/** Ask the manager: `ask(Door.method.look, {})`. With the id of a cluster: ask that, with the person's rights. */
export async function rpc<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageInitShape<I>,
  cluster?: string,
): Promise<MessageShape<O>> {
  const service = `${method.parent.typeName}/${method.name}`
  const path =
    BASE_PATH +
    (cluster === undefined ? `/api/${service}` : `/api/clusters/${encodeURIComponent(cluster)}/${service}`)
  const body = toBinary(method.input, create(method.input, request)) as Uint8Array<ArrayBuffer>
  const send = () => {
    const headers: Record<string, string> = { 'Content-Type': CONTENT_TYPE }
    if (token) headers['Hasys-Token'] = token
    return readResponse(method, fetch(path, { method: 'POST', headers, body, credentials: 'same-origin' }))
  }
  try {
    return await send()
  } catch (error) {
    if (error instanceof ApiError && error.code === 'unauthenticated' && (await loggedOutHandler()))
      return send()
    throw error
  }
}

/** What a call that is under way gives. */
export async function readResponse<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  pending: Promise<Response>,
): Promise<MessageShape<O>> {
  let response: Response
  let bytes: Uint8Array
  try {
    response = await pending
    bytes = new Uint8Array(await response.arrayBuffer())
  } catch {
    throw new ApiError('unreached', 'the manager does not answer')
  }
  if (response.ok) return fromBinary(method.output, bytes)
  throw toApiError(response, bytes)
}

function toApiError(response: Response, bytes: Uint8Array): ApiError {
  if (response.headers.get('Content-Type')?.startsWith(CONTENT_TYPE)) {
    const details = fromBinary(RefusalSchema, bytes)
    return new ApiError(details.code, details.message, details)
  }
  return new ApiError('unknown', `the manager answered with status ${response.status}`)
}
