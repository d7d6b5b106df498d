// RPC client for the manager and, through the manager, for clusters. The message types are generated from
// proto/.
import {
  create,
  type DescMessage,
  type DescMethodUnary,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from '@bufbuild/protobuf'
import { t } from 'i18next'
import { type Refusal, RefusalSchema } from '../generated/hasys/manager/v1/manager_pb'
import { getPreferredLanguage } from '../i18n'
import { BASE_PATH } from './basePath'

const CONTENT_TYPE = 'application/protobuf'

/** A call that was rejected or received no response. `message` is for the user, in the page's language. */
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
let confirmIdentity = async () => false
/** The open request for the password. Concurrent calls share it, so that the user sees one dialog. */
let pendingConfirmation: Promise<boolean> | undefined

/** Set the session token. Every call except the initial ones requires it. */
export function setToken(newToken: string) {
  token = newToken
}

/**
 * Register the handler for an expired session. The handler returns true if the same user has logged in again
 * in another tab.
 */
export function onLoggedOut(handler: () => Promise<boolean>) {
  loggedOutHandler = handler
}

/** Register the handler that asks the user for the password. It returns false if the user cancels. */
export function onReauthenticationRequired(handler: () => Promise<boolean>) {
  confirmIdentity = handler
}

/**
 * Call a method of the manager, for example `rpc(Door.method.look, {})`. If `cluster` is a cluster ID, call
 * that cluster with the user's permissions. If the call needs a recent authentication, ask for the password
 * and repeat the call. If the user declines, the error has the code `cancelled`.
 */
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
    const headers: Record<string, string> = {
      'Content-Type': CONTENT_TYPE,
      'Hasys-Language': getPreferredLanguage(),
    }
    if (token) headers['Hasys-Token'] = token
    return readResponse(method, fetch(path, { method: 'POST', headers, body, credentials: 'same-origin' }))
  }
  const sendInSession = () =>
    send().catch(async (error: unknown) => {
      if (hasCode(error, 'unauthenticated') && (await loggedOutHandler())) return send()
      throw error
    })
  try {
    return await sendInSession()
  } catch (error) {
    if (!hasCode(error, 'reauthenticate')) throw error
  }
  pendingConfirmation ??= confirmIdentity().finally(() => {
    pendingConfirmation = undefined
  })
  if (!(await pendingConfirmation)) throw new ApiError('cancelled', t('confirm.cancelled'))
  return sendInSession()
}

/** Return whether `error` is a refusal with this code. */
export function hasCode(error: unknown, code: string): boolean {
  return error instanceof ApiError && error.code === code
}

/** Wait for a pending call and decode its response. */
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
    throw new ApiError('unreached', t('layout.managerUnreachable'))
  }
  if (response.ok) return fromBinary(method.output, bytes)
  throw toApiError(response, bytes)
}

function toApiError(response: Response, bytes: Uint8Array): ApiError {
  if (response.headers.get('Content-Type')?.startsWith(CONTENT_TYPE)) {
    const details = fromBinary(RefusalSchema, bytes)
    return new ApiError(details.code, details.message, details)
  }
  return new ApiError('unknown', t('layout.unexpectedStatus', { status: response.status }))
}
