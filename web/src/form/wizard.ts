// From a few answers to a protected service. Pure.
import { createManifest, type Manifest, splitCommand } from './manifests'

export interface WizardAnswers {
  name: string
  /** The preferred one first. */
  nodes: readonly string[]
  /** With its prefix: 192.0.2.100/24; empty: none. */
  address: string
  serviceType: 'unit' | 'program' | 'database'
  unit: string
  command: string
  /** A disk that all nodes reach; empty: none. */
  device: string
  mountPoint: string
  checkType: 'none' | 'http' | 'tcp'
  url: string
  port: number
}

export const DEFAULT_ANSWERS: WizardAnswers = {
  name: '',
  nodes: [],
  address: '',
  serviceType: 'unit',
  unit: '',
  command: '',
  device: '',
  mountPoint: '',
  checkType: 'none',
  url: '',
  port: 80,
}

/** The address and the disk come first: a server that starts after them finds both, and lets go of them in order. */
export function buildManifests(answers: WizardAnswers): Manifest[] {
  const { name } = answers
  const nodes = answers.nodes.map((node, index) => ({ name: node, priority: Math.max(0, 100 - 50 * index) }))
  const manifests = [createManifest('Group', name, { nodes })]
  const add = (kind: string, suffix: string, spec: Record<string, unknown>) => {
    manifests.push(createManifest(kind, `${name}-${suffix}`, spec, name))
    return `${name}-${suffix}`
  }
  const after: string[] = []
  if (answers.address) after.push(add('VirtualIP', 'ip', { address: answers.address }))
  if (answers.device)
    after.push(add('SharedDisk', 'disk', { device: answers.device, mountPoint: answers.mountPoint }))
  const order = after.length ? { after } : {}
  const server =
    answers.serviceType === 'unit'
      ? add('SystemdUnit', 'service', { unit: toFullUnitName(answers.unit), ...order })
      : add('Application', 'app', { run: { command: splitCommand(answers.command) }, ...order })
  const check =
    answers.checkType === 'http' ? { http: { url: answers.url } } : { tcp: { port: answers.port } }
  if (answers.checkType !== 'none')
    add('Monitor', 'answers', { ...check, action: 'Restart', restart: { resource: server } })
  return manifests
}

/** nginx -> nginx.service */
const toFullUnitName = (unit: string) => (!unit || unit.includes('.') ? unit : `${unit}.service`)

/** Which product wrote these settings? */
export function detectProduct(text: string): 'keepalived' | 'hasys-v5' {
  return /^\s*(vrrp_|global_defs|virtual_server|include)/m.test(text) ? 'keepalived' : 'hasys-v5'
}
