import { Button, Checkbox, Radio, TextInput } from '@mantine/core'
import { useState } from 'react'
import { Panel } from '../../components/Panel'
import { useI18n } from '../../i18n/format'
import { displayName } from '../../state/displayName'
import { getGroupViews } from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import { useAdminServer } from './hooks'
import { formatAddresses, isMachineComplete, type Machine, MachineFields } from './MachineFields'
import { Bullets, Failure, JobPage, PreparationChoice, ServerNote } from './parts'
import { useStartJoin } from './useStartJoin'

const ROLES = ['Voter', 'Witness', 'Observer']

/** Render the form that adds a member to a cluster. */
export default function AddNodePage({ cluster }: { cluster: string }) {
  const { t } = useI18n()
  return (
    <JobPage id={cluster} title={t('servers.add')}>
      {(found) => <AddNodeForm cluster={found} />}
    </JobPage>
  )
}

function AddNodeForm({ cluster }: { cluster: Cluster }) {
  const { t, translateLabel } = useI18n()
  const [machine, setMachine] = useState<Machine>({ name: '', addresses: [] })
  const [role, setRole] = useState('Voter')
  const [site, setSite] = useState('')
  const [selected, setSelected] = useState<string[]>([])
  const [installs, setInstalls] = useState(true)
  const server = useAdminServer(cluster)
  const start = useStartJoin(cluster.id)
  const groups = role === 'Witness' ? [] : getGroupViews(cluster)
  const included = groups.map((group) => group.name).filter((name) => selected.includes(name))
  const canPrepare = included.length > 0
  const submit = () =>
    start.mutate({
      node: server,
      title: t('servers.addTitle', { node: machine.name }),
      arguments: [
        ...['node', 'add', machine.name, '--address', formatAddresses(machine), '--role', role],
        ...(role === 'Observer' && site ? ['--site', site] : []),
        ...included.flatMap((name) => ['--include', name]),
        ...(canPrepare && installs ? ['--yes'] : []),
      ],
    })
  return (
    <Panel title={t('servers.newMachine')}>
      <form
        className="stack"
        onSubmit={(event) => {
          event.preventDefault()
          submit()
        }}
      >
        <p>{t('servers.addIntro')}</p>
        <MachineFields
          cluster={cluster}
          machine={machine}
          onChange={setMachine}
          nameHint={t('servers.nameHint')}
          isBusy={start.isPending}
        />
        <Radio.Group label={t('nodes.role')} value={role} onChange={setRole}>
          {ROLES.map((name) => (
            <Radio
              key={name}
              mt={8}
              value={name}
              label={translateLabel(name)}
              description={t(`servers.role${name}`)}
            />
          ))}
        </Radio.Group>
        {role === 'Observer' && (
          <TextInput
            label={t('servers.site')}
            description={t('servers.siteHint')}
            value={site}
            onChange={(event) => setSite(event.currentTarget.value.trim())}
          />
        )}
        {groups.length > 0 && (
          <Checkbox.Group label={t('servers.groups')} value={selected} onChange={setSelected}>
            {groups.map(({ name, labels }) => (
              <Checkbox key={name} mt={8} value={name} label={displayName(name, labels)} />
            ))}
          </Checkbox.Group>
        )}
        {canPrepare && <PreparationChoice checked={installs} onChange={setInstalls} />}
        <Bullets
          items={[
            included.length > 0 && t('servers.prepares'),
            Boolean(cluster.view?.policy) && role !== 'Observer' && t('servers.endsPolicy'),
          ]}
        />
        <Failure text={start.error?.message} />
        <div className="row wrap">
          <Button
            type="submit"
            loading={start.isPending}
            disabled={!server || !isMachineComplete(cluster, machine)}
          >
            {t('servers.add')}
          </Button>
          <ServerNote server={server} />
        </div>
      </form>
    </Panel>
  )
}
