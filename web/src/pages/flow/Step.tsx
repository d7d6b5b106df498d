import Address from '@tabler/icons-react/icons/IconAddressBook'
import Program from '@tabler/icons-react/icons/IconAppWindow'
import Wait from '@tabler/icons-react/icons/IconClock'
import Replicated from '@tabler/icons-react/icons/IconCopy'
import Database from '@tabler/icons-react/icons/IconDatabase'
import Disk from '@tabler/icons-react/icons/IconDeviceFloppy'
import File from '@tabler/icons-react/icons/IconFileSettings'
import Share from '@tabler/icons-react/icons/IconFolderShare'
import Directory from '@tabler/icons-react/icons/IconFolders'
import Balancer from '@tabler/icons-react/icons/IconLoadBalancer'
import Service from '@tabler/icons-react/icons/IconSettingsAutomation'
import Command from '@tabler/icons-react/icons/IconTerminal2'
import Name from '@tabler/icons-react/icons/IconWorldWww'
import { Handle, type Node, type NodeProps, Position } from '@xyflow/react'
import { HealthIcon } from '../../components/Health'
import { useWords } from '../../i18n/format'
import type { Condition } from '../../state/health'
import classes from './Flow.module.css'

const ICONS: Record<string, typeof Address> = {
  VirtualIP: Address,
  SharedDisk: Disk,
  ReplicatedVolume: Replicated,
  ReplicatedDirectory: Directory,
  ConfigFile: File,
  Share,
  LoadBalancer: Balancer,
  DnsName: Name,
  PostgreSQL: Database,
  Database,
  Application: Program,
  SystemdUnit: Service,
  Command,
  Delay: Wait,
}
const CONDITIONS: Record<string, Condition> = {
  Running: 'well',
  Starting: 'moving',
  Stopping: 'moving',
  Failed: 'failed',
  Stopped: 'stopped',
}

export const iconOf = (kind: string) => ICONS[kind] ?? Program

export type StepNode = Node<
  {
    name: string
    kind: string
    state: string
    changed: boolean
    wrong: boolean
    down: boolean
    took?: number
  },
  'step'
>

/** One step, as it is now. Arrows begin and end at its sides. */
export function Step({ data, selected }: NodeProps<StepNode>) {
  const { t, said, duration } = useWords()
  const Icon = iconOf(data.kind)
  const condition = data.state ? (CONDITIONS[data.state] ?? 'silent') : 'stopped'
  return (
    <div
      className={classes.step}
      data-health={data.wrong ? 'failed' : condition}
      data-changed={data.changed || undefined}
      data-selected={selected || undefined}
    >
      <Handle type="target" position={data.down ? Position.Top : Position.Left} />
      <button type="button" className={classes.open}>
        <Icon size={22} aria-hidden />
        <span>
          <b className="one-line">{data.name}</b>
          <span className="quiet small one-line">
            {t(`kind.${data.kind}`, { defaultValue: data.kind })} ·{' '}
            {data.changed
              ? t('flow.unsaved')
              : data.state === 'Running' && data.took !== undefined // the sign says that it runs
                ? duration(data.took)
                : said(data.state || 'Stopped')}
          </span>
        </span>
        <HealthIcon condition={data.wrong ? 'failed' : condition} />
      </button>
      <Handle type="source" position={data.down ? Position.Bottom : Position.Right} />
    </div>
  )
}
