import { TextInput } from '@mantine/core'
import { useI18n } from '../../i18n/format'
import { isValidNodeName } from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import classes from './Servers.module.css'

/** The name of a new machine, and its address on each network of the cluster. */
export interface Machine {
  name: string
  addresses: string[]
}

export function formatAddresses({ addresses }: Machine): string {
  return addresses
    .map((address) => address.trim())
    .filter(Boolean)
    .join(',')
}

/** Return the key of the text that explains what is wrong with the name, if anything is. */
function findNameFault(cluster: Cluster, name: string, replaced: string): string | undefined {
  if (name && !isValidNodeName(name)) return 'servers.invalidName'
  return name !== replaced && cluster.nodes.has(name) ? 'servers.nameTaken' : undefined
}

export function isMachineComplete(cluster: Cluster, machine: Machine, replaced = ''): boolean {
  return (
    Boolean(machine.name && machine.addresses[0]?.trim()) && !findNameFault(cluster, machine.name, replaced)
  )
}

interface MachineFieldsProps {
  cluster: Cluster
  machine: Machine
  onChange: (machine: Machine) => void
  /** The member that the machine replaces. Its name may be used again. */
  replaced?: string
  nameHint: string
  isNameFixed?: boolean
  /** True while the request runs, during which the cluster may already list the new name. */
  isBusy: boolean
}

export function MachineFields(props: MachineFieldsProps) {
  const { cluster, machine, onChange, replaced = '', nameHint, isNameFixed, isBusy } = props
  const { t } = useI18n()
  const nodes = [...cluster.nodes.values()].filter((node) => node.name !== replaced)
  const example = nodes.sort((a, b) => b.addresses.length - a.addresses.length)[0]
  const fault = !isBusy && findNameFault(cluster, machine.name, replaced)
  const setAddress = (index: number, address: string) =>
    onChange({ ...machine, addresses: Object.assign([...machine.addresses], { [index]: address }) })
  return (
    <>
      <TextInput
        label={t('servers.name')}
        description={nameHint}
        value={machine.name}
        readOnly={isNameFixed}
        error={fault && t(fault)}
        autoComplete="off"
        autoCapitalize="none"
        onChange={(event) => onChange({ ...machine, name: event.currentTarget.value.trim() })}
      />
      <div className={classes.fields}>
        {example?.addresses.map((address, index) => (
          <TextInput
            key={address}
            label={index ? t('servers.nextAddress', { number: index + 1 }) : t('servers.address')}
            description={t('servers.addressHint', { node: example.name, address })}
            value={machine.addresses[index] ?? ''}
            autoComplete="off"
            onChange={(event) => setAddress(index, event.currentTarget.value)}
          />
        ))}
      </div>
    </>
  )
}
