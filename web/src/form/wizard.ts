// Pure functions that turn the answers of the wizard into the manifests of a protected service.
import { createManifest, type Manifest, splitCommand } from './manifests'
import { withDisplayName } from './names'

/** How a farm distributes its clients. */
export interface Balancing {
  /** Which connections of one client go to the same node. */
  affinity: 'none' | 'all' | 'ports'
  ports: string[]
  /** The weight of each node. The default is 1. */
  weights: Record<string, number>
}

export interface WizardAnswers {
  /** Set for a farm, which runs on all of its nodes. */
  balancing?: Balancing
  name: string
  displayName: string
  /** The nodes, with the preferred one first. */
  nodes: readonly string[]
  /** The address with its prefix length, such as 192.0.2.100/24, or empty for none. */
  address: string
  serviceType: 'program' | 'unit' | 'database' | 'dataOnly'
  unit: string
  command: string
  storage: 'noData' | 'directory' | 'sharedDisk'
  /** The directory to replicate from the first node. */
  directory: string
  /** True in a cluster whose two nodes both keep serving while their link is down. */
  bothMayWrite: boolean
  /** A disk that all nodes can access. */
  device: string
  mountPoint: string
  checkType: 'none' | 'http' | 'tcp'
  url: string
  port: number
}

export const DEFAULT_ANSWERS: WizardAnswers = {
  name: '',
  displayName: '',
  nodes: [],
  address: '',
  serviceType: 'program',
  unit: '',
  command: '',
  storage: 'noData',
  directory: '',
  bothMayWrite: false,
  device: '',
  mountPoint: '',
  checkType: 'none',
  url: '',
  port: 80,
}

export const FARM_ANSWERS: WizardAnswers = {
  ...DEFAULT_ANSWERS,
  balancing: { affinity: 'none', ports: [], weights: {} },
}

const isPort = (text: string) => /^[1-9]\d*$/.test(text) && Number(text) < 65_536

export const isValidBalancing = ({ affinity, ports }: Balancing) =>
  affinity !== 'ports' || (ports.length > 0 && ports.every(isPort))

function buildFarmSpec(nodes: readonly string[], { affinity, ports, weights }: Balancing) {
  return {
    mode: 'Farm',
    nodes: nodes.map((name) => ({ name, weight: weights[name] ?? 1 })),
    farm: affinity === 'ports' ? { stickyPorts: ports.map(Number) } : { sticky: affinity === 'all' },
  }
}

/**
 * Build the manifests. The server starts after the address and the disk, so that both are available to it and
 * are released gracefully after it stops.
 */
export function buildManifests(answers: WizardAnswers): Manifest[] {
  const { name } = answers
  const nodes = answers.nodes.map((node, index) => ({ name: node, priority: Math.max(0, 100 - 50 * index) }))
  const group = answers.balancing ? buildFarmSpec(answers.nodes, answers.balancing) : { nodes }
  const manifests = [withDisplayName(createManifest('Group', name, group), answers.displayName)]
  const add = (kind: string, suffix: string, spec: Record<string, unknown>) => {
    manifests.push(createManifest(kind, `${name}-${suffix}`, spec, name))
    return `${name}-${suffix}`
  }
  const after: string[] = []
  if (answers.address) after.push(add('VirtualIP', 'ip', { address: answers.address }))
  if (answers.storage === 'directory') {
    const writers = answers.bothMayWrite ? { bothMayWrite: true } : {}
    after.push(
      add('ReplicatedDirectory', 'data', {
        path: answers.directory,
        firstCopy: answers.nodes[0],
        ...writers,
      }),
    )
  }
  if (answers.storage === 'sharedDisk')
    after.push(add('SharedDisk', 'disk', { device: answers.device, mountPoint: answers.mountPoint }))
  if (answers.serviceType === 'dataOnly') return manifests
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

/** Add the default suffix to a unit name: nginx becomes nginx.service. */
const toFullUnitName = (unit: string) => (!unit || unit.includes('.') ? unit : `${unit}.service`)

/** Return whether a configuration file is from SafeKit or HA_SYS, whose files do not name their group. */
export function needsGroupName(text: string): boolean {
  return /<safe[\s>]|^[ \t]*(export[ \t]+)?[A-Z][A-Z0-9_]*=/m.test(text)
}
