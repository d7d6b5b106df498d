import IconAddressBook from '@tabler/icons-react/icons/IconAddressBook'
import IconAppWindow from '@tabler/icons-react/icons/IconAppWindow'
import IconClock from '@tabler/icons-react/icons/IconClock'
import IconCopy from '@tabler/icons-react/icons/IconCopy'
import IconDatabase from '@tabler/icons-react/icons/IconDatabase'
import IconDeviceFloppy from '@tabler/icons-react/icons/IconDeviceFloppy'
import IconFileSettings from '@tabler/icons-react/icons/IconFileSettings'
import IconFolderShare from '@tabler/icons-react/icons/IconFolderShare'
import IconFolders from '@tabler/icons-react/icons/IconFolders'
import IconLoadBalancer from '@tabler/icons-react/icons/IconLoadBalancer'
import IconPuzzle from '@tabler/icons-react/icons/IconPuzzle'
import IconSettingsAutomation from '@tabler/icons-react/icons/IconSettingsAutomation'
import IconTerminal2 from '@tabler/icons-react/icons/IconTerminal2'
import IconWorldWww from '@tabler/icons-react/icons/IconWorldWww'
import { Handle, type Node, type NodeProps, Position } from '@xyflow/react'
import { HealthIcon } from '../../components/Health'
import { useI18n } from '../../i18n/format'
import type { Condition } from '../../state/health'
import classes from './Flow.module.css'

const ICONS: Record<string, typeof IconAddressBook> = {
  VirtualIP: IconAddressBook,
  SharedDisk: IconDeviceFloppy,
  ReplicatedVolume: IconCopy,
  ReplicatedDirectory: IconFolders,
  ConfigFile: IconFileSettings,
  Share: IconFolderShare,
  LoadBalancer: IconLoadBalancer,
  DnsName: IconWorldWww,
  NetbiosName: IconWorldWww,
  PostgreSQL: IconDatabase,
  Pooler: IconLoadBalancer,
  Database: IconDatabase,
  Application: IconAppWindow,
  SystemdUnit: IconSettingsAutomation,
  OcfResource: IconPuzzle,
  Command: IconTerminal2,
  Delay: IconClock,
  ScheduledJobs: IconClock,
}
const CONDITIONS: Record<string, Condition> = {
  Running: 'well',
  Starting: 'moving',
  Stopping: 'moving',
  Failed: 'failed',
  Stopped: 'stopped',
}

export const getKindIcon = (kind: string) => ICONS[kind] ?? IconAppWindow

export type StepNode = Node<
  {
    name: string
    kind: string
    state: string
    changed: boolean
    invalid: boolean
    vertical: boolean
    startDuration?: number
  },
  'step'
>

/** Render one step with its current state. Arrows attach to its sides. */
export function Step({ data, selected }: NodeProps<StepNode>) {
  const { t, translateLabel, duration } = useI18n()
  const Icon = getKindIcon(data.kind)
  const condition = data.state ? (CONDITIONS[data.state] ?? 'silent') : 'stopped'
  return (
    <div
      className={classes.step}
      data-health={data.invalid ? 'failed' : condition}
      data-changed={data.changed || undefined}
      data-selected={selected || undefined}
    >
      <Handle type="target" position={data.vertical ? Position.Top : Position.Left} />
      <button type="button" className={classes.open}>
        <Icon size={22} aria-hidden />
        <span>
          <b className={classes.name} title={data.name}>
            {data.name}
          </b>
          <span className="quiet small one-line">
            {t(`kind.${data.kind}`, { defaultValue: data.kind })} ·{' '}
            {data.changed
              ? t('flow.unsaved')
              : data.state === 'Running' && data.startDuration !== undefined // The icon already shows that the step is running.
                ? duration(data.startDuration)
                : translateLabel(data.state || 'Stopped')}
          </span>
        </span>
        <HealthIcon condition={data.invalid ? 'failed' : condition} />
      </button>
      <Handle type="source" position={data.vertical ? Position.Bottom : Position.Right} />
    </div>
  )
}
