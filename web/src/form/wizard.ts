// From a few answers to a protected service. Pure.
import { type Manifest, manifest, splitWords } from './manifests'

export interface Answers {
  name: string
  /** The preferred one first. */
  nodes: readonly string[]
  /** With its prefix: 192.0.2.100/24; empty: none. */
  address: string
  runs: 'unit' | 'program' | 'database'
  unit: string
  command: string
  /** A disk that all nodes reach; empty: none. */
  device: string
  mountPoint: string
  checks: 'none' | 'http' | 'tcp'
  url: string
  port: number
}

export const NOTHING: Answers = {
  name: '',
  nodes: [],
  address: '',
  runs: 'unit',
  unit: '',
  command: '',
  device: '',
  mountPoint: '',
  checks: 'none',
  url: '',
  port: 80,
}

/** The address and the disk come first: a server that starts after them finds both, and lets go of them in order. */
export function beginning(of: Answers): Manifest[] {
  const { name } = of
  const nodes = of.nodes.map((node, index) => ({ name: node, priority: Math.max(0, 100 - 50 * index) }))
  const made = [manifest('Group', name, { nodes })]
  const add = (kind: string, word: string, spec: Record<string, unknown>) => {
    made.push(manifest(kind, `${name}-${word}`, spec, name))
    return `${name}-${word}`
  }
  const after: string[] = []
  if (of.address) after.push(add('VirtualIP', 'ip', { address: of.address }))
  if (of.device) after.push(add('SharedDisk', 'disk', { device: of.device, mountPoint: of.mountPoint }))
  const order = after.length ? { after } : {}
  const server =
    of.runs === 'unit'
      ? add('SystemdUnit', 'service', { unit: wholeUnit(of.unit), ...order })
      : add('Application', 'app', { run: { command: splitWords(of.command) }, ...order })
  const check = of.checks === 'http' ? { http: { url: of.url } } : { tcp: { port: of.port } }
  if (of.checks !== 'none')
    add('Monitor', 'answers', { ...check, action: 'Restart', restart: { resource: server } })
  return made
}

/** nginx -> nginx.service */
const wholeUnit = (unit: string) => (!unit || unit.includes('.') ? unit : `${unit}.service`)

/** Which product wrote these settings? */
export function productOf(text: string): 'keepalived' | 'hasys-v5' {
  return /^\s*(vrrp_|global_defs|virtual_server|include)/m.test(text) ? 'keepalived' : 'hasys-v5'
}
