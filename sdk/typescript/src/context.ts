/** The server addresses and client credentials from the client.yaml that `hasys init` wrote. */

import { readFile, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { parse } from 'yaml'
import { Refused } from './errors.js'

export interface Context {
  readonly cluster: string
  /** `IP:PORT` or `[IPv6]:PORT`. The first server is tried first. */
  readonly servers: readonly string[]
  /** This field and the next two hold PEM text. */
  readonly ca: string
  readonly certificate: string
  readonly key: string
}

/** Read a client.yaml. The path names the file or its directory, and defaults to $HASYS_CONTEXT. */
export async function loadContext(path = process.env.HASYS_CONTEXT ?? ''): Promise<Context> {
  if (!path) throw new Refused('no cluster specified: set HASYS_CONTEXT to its client.yaml')
  const file = (await isDirectory(path)) ? join(path, 'client.yaml') : path
  const text = await read(file, "specify the client.yaml that 'hasys init' created")
  let config: unknown
  try {
    config = parse(text)
  } catch {
    throw new Refused(`${file}: invalid YAML: specify the client.yaml that 'hasys init' created`)
  }
  const { cluster, servers, tls } = Object(config) as Record<string, unknown>
  if (!Array.isArray(servers) || !servers.length || !servers.every((server) => typeof server === 'string'))
    throw new Refused(`${file}: servers: expected a list of IP:PORT`)
  const names = Object(tls) as Record<string, unknown>
  const pem = (field: string, defaultName: string) => {
    const name = names[field] ?? defaultName
    if (typeof name !== 'string' || !name)
      throw new Refused(`${file}: tls.${field}: expected a file name`)
    return read(resolve(dirname(resolve(file)), name), `check tls.${field} in ${file}`)
  }
  return {
    cluster: typeof cluster === 'string' ? cluster : '',
    servers,
    ca: await pem('ca', 'ca.crt'),
    certificate: await pem('certificate', 'client.crt'),
    key: await pem('key', 'client.key'),
  }
}

async function isDirectory(path: string): Promise<boolean> {
  return stat(path).then(
    (stats) => stats.isDirectory(),
    () => false,
  )
}

async function read(file: string, hint: string): Promise<string> {
  try {
    return (await readFile(file, 'utf8')).replace(/^\uFEFF/, '')
  } catch (e) {
    throw new Refused(`${file}: ${(e as NodeJS.ErrnoException).code}: ${hint}`)
  }
}
