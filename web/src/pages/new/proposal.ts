// The proposal that `hasys protect` and `hasys module` print with --dry-run -o json, and its wording.
import type { TFunction } from 'i18next'
import type { Manifest } from '../../form/manifests'

export interface Proposal {
  /** Passed back with --expect, so that the command does only what the user has seen. */
  readonly fingerprint: string
  readonly ports: readonly string[]
  readonly parameters: Readonly<Record<string, string>>
  readonly objects: readonly Manifest[]
  /** For an upgrade: each object before and after it. */
  readonly changes: readonly { action: string; before: Manifest | null; after: Manifest | null }[]
  /** For an upgrade: the node on which the group restarts, if it does. */
  readonly restartOn: string
  // Nodes with an earlier version omit the following six fields.
  readonly units?: readonly { name: string; reason: string }[]
  readonly jobs?: readonly { name: string; description: string }[]
  readonly standbySteps?: Readonly<Record<string, readonly string[]>>
  readonly proof?: string
  /** For the change of an existing group or of a guest: what it does. */
  readonly effects?: readonly string[]
  /** The settings of the services that change, so that a failover loses no data. */
  readonly settings?: readonly string[]
  readonly warnings: readonly string[]
  readonly obstacles: readonly string[]
  /** For each node, the shell commands that remove some of the obstacles. */
  readonly fixes: Readonly<Record<string, readonly string[]>>
}

export type Topic = 'nodes' | 'clients' | 'data' | 'existingData' | 'checks' | 'interruption'

/** Return the topics of a new or changed group that have any lines, in the order in which they are shown. */
export function listTopics(proposal: Proposal, t: TFunction): [string, readonly string[]][] {
  const { units = [], jobs = [], standbySteps = {}, proof, effects = [], settings = [] } = proposal
  const explain = (name: string, detail: string) => (detail ? `${name}: ${detail}` : name)
  const topics = {
    units: units.map(({ name, reason }) => explain(name, reason)),
    jobs: jobs.map(({ name, description }) => explain(name, description)),
    ...(effects.length ? { effects } : describeProposal(proposal, t)),
    settings,
    standby: Object.entries(standbySteps).flatMap(([node, steps]) =>
      steps.map((step) => explain(node, step)),
    ),
    proof: proof ? [proof] : [],
  }
  return Object.entries(topics).filter(([, lines]) => lines.length > 0)
}

/** Return the sentences that describe a new group, by topic. The first node has the data. */
export function describeProposal({ objects, ports }: Proposal, t: TFunction): Record<Topic, string[]> {
  const specsOf = (kind: string) => objects.filter((item) => item.kind === kind).map(({ spec }) => spec)
  const [group] = specsOf('Group')
  const [node = '', ...standbys]: string[] = (group?.nodes ?? []).map(({ name }: { name: string }) => name)
  const names = { node, others: standbys.join(', ') }
  const isFarm = group?.mode === 'Farm'
  const directories = specsOf('ReplicatedDirectory')
  const data = [
    ...directories.map(({ path, exclude = [] }) =>
      [
        t('proposal.directory', { ...names, path }),
        exclude.length > 0 && t('proposal.excluded', { names: exclude.join(', ') }),
      ]
        .filter(Boolean)
        .join(' '),
    ),
    ...specsOf('PostgreSQL').map(({ cluster }) => t('proposal.postgresql', { ...names, name: cluster })),
    ...specsOf('ReplicatedVolume').map(({ mountPoint }) => t('proposal.volume', { path: mountPoint })),
    ...specsOf('SharedDisk').map(({ mountPoint, device }) =>
      t('proposal.disk', { path: mountPoint, device }),
    ),
    ...specsOf('ConfigFile').map(({ path }) => t('proposal.file', { path })),
  ]
  const replacesData = standbys.length > 0 && (directories.length > 0 || specsOf('PostgreSQL').length > 0)
  const addresses = specsOf('VirtualIP').map(({ address }) =>
    t('proposal.address', { address: address.split('/')[0] }),
  )
  return {
    nodes: [isFarm ? t('summary.shared') : t(standbys.length ? 'proposal.nodes' : 'proposal.oneNode', names)],
    clients:
      addresses.length && ports.length
        ? [...addresses, t('proposal.ports', { ports: ports.join(', ') })]
        : addresses,
    data: data.length ? data : [t('proposal.noData')],
    existingData: [
      ...(replacesData ? [t('proposal.quarantine', names)] : []),
      ...(specsOf('ConfigFile').length && standbys.length ? [t('proposal.filesReplaced', names)] : []),
    ],
    checks: [t('proposal.supervised'), ...new Set(specsOf('Monitor').map((spec) => describeCheck(spec, t)))],
    interruption: [t(specsOf('ReplicatedVolume').length ? 'proposal.longOutage' : 'proposal.restart')],
  }
}

function describeCheck({ tcp, http, process, script, atVirtualIP }: Manifest['spec'], t: TFunction): string {
  if (tcp) return t(atVirtualIP ? 'proposal.checkAddress' : 'proposal.checkPort', { port: tcp.port })
  if (http) return t('proposal.checkUrl', { url: http.url })
  if (process) return t('proposal.checkProcess', { names: (process.names ?? process.patterns).join(', ') })
  return t(script ? 'proposal.checkScript' : 'proposal.checkOther')
}
