/** Errors, classified by what the caller can do: retry, fix the input, or give up. */

import { fromBinary } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { type Fault, FaultsSchema } from './generated/hasys/v1/api_pb.js'

/** The base class. Its message says in one line what failed, where, and how to fix it. */
export class HasysError extends Error {
  constructor(message: string) {
    super(message)
    this.name = new.target.name
  }
}
/** The request is invalid or unsafe, and nothing changed. Fix it instead of retrying. */
export class Refused extends HasysError {}
/** The object changed since it was read. Read it again before deciding. */
export class Conflict extends Refused {}
export class NotFound extends Refused {}
/** The caller lacks permission. */
export class Denied extends Refused {}
/** The request exceeds the limit that the message names. */
export class TooLarge extends Refused {}
/** The watch cannot resume from the requested version. List the objects again. */
export class Relist extends Refused {}
/** The input is invalid. `faults` lists the fields. */
export class Invalid extends Refused {
  constructor(
    message: string,
    readonly faults: readonly Fault[],
  ) {
    super(message)
  }
}
/** There is no leader, or no server was reached. Nothing changed, and the same call may succeed later. */
export class Unavailable extends HasysError {}
/** There has been no leader for several seconds, so a majority is missing. Waiting does not help. */
export class NoMajority extends Unavailable {}
/** The response was lost, so the change may or may not have been applied. Read the state before retrying. */
export class Unknown extends HasysError {}
/** The deadline passed. The request may still be applied. */
export class TimedOut extends Unknown {}

const REFUSALS = new Map<Code, typeof Refused>([
  [Code.PermissionDenied, Denied],
  [Code.Unauthenticated, Denied],
  [Code.ResourceExhausted, TooLarge],
  [Code.OutOfRange, Relist],
  [Code.Aborted, Conflict],
  [Code.NotFound, NotFound],
  [Code.FailedPrecondition, Refused],
  [Code.AlreadyExists, Refused],
])

/**
 * Convert the error of a failed call. A broken connection is `Unknown`, because the request may have been
 * applied.
 */
export function fromStatus(reason: unknown): HasysError {
  if (reason instanceof HasysError) return reason
  const error = ConnectError.from(reason)
  const text = error.rawMessage || 'no reason given'
  if (error.code === Code.DeadlineExceeded) return new TimedOut(text)
  if (!error.metadata.has('grpc-status')) return new Unknown(text) // The server did not send this error.
  if (error.code === Code.InvalidArgument) return new Invalid(text, faults(error))
  if (error.code === Code.Unimplemented)
    return new Refused("this server's version does not support the request: finish the upgrade first")
  if (error.code === Code.Unavailable) {
    if (error.metadata.has('hasys-no-majority')) return new NoMajority(text)
    return error.metadata.has('hasys-nothing-changed') ? new Unavailable(text) : new Unknown(text)
  }
  return new (REFUSALS.get(error.code) ?? Unknown)(text)
}

function faults(error: ConnectError): readonly Fault[] {
  const data = error.metadata.get('hasys-faults-bin')
  if (!data) return []
  try {
    return fromBinary(FaultsSchema, Buffer.from(data, 'base64')).faults
  } catch {
    return [] // The refusal's message is sufficient.
  }
}
