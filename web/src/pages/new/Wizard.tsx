import {
  Alert,
  Autocomplete,
  Button,
  Input,
  NumberInput,
  SegmentedControl,
  Select,
  TextInput,
} from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { Panel } from '../../components/Panel'
import { createNewDraft } from '../../form/draft'
import type { Faults } from '../../form/faults'
import { NameFields, useGroupNames } from '../../form/NameFields'
import { getEligibleNodes } from '../../form/nodes'
import { Review } from '../../form/Review'
import { useInventories } from '../../form/suggestions'
import { summarizeManifest } from '../../form/summary'
import {
  buildManifests,
  DEFAULT_ANSWERS,
  FARM_ANSWERS,
  isValidBalancing,
  type WizardAnswers,
} from '../../form/wizard'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { useTasks } from '../../state/tasks'
import { BalancingFields } from './BalancingFields'
import { CreatedGroups } from './CreatedGroups'
import { getGroupNodes, SourceNodeField, StandbyNodesField } from './NodeFields'

/** Create a group from a few questions about its program, its address and its data. A farm has no data. */
export function Wizard({ cluster, isFarm = false }: { cluster: Cluster; isFarm?: boolean }) {
  const { t } = useI18n()
  const tasks = useTasks(cluster.id)
  const members = getEligibleNodes(cluster)
  const names = useGroupNames(cluster)
  const defaults = isFarm ? FARM_ANSWERS : DEFAULT_ANSWERS
  const [answers, setAnswers] = useState(defaults)
  const [chosenSource, setSource] = useState('')
  const [excluded, setExcluded] = useState<string[]>([])
  const [faults, setFaults] = useState<Faults>(new Map())
  const [createdGroup, setCreatedGroup] = useState('')
  const inventories = useInventories(cluster.id, members)
  const update = (change: Partial<WizardAnswers>) => setAnswers({ ...answers, ...change })
  const { name, displayName } = names
  const { serviceType, storage, balancing } = answers
  const isDatabase = serviceType === 'database'
  const needsSource = isDatabase || storage === 'directory'
  const source = chosenSource || (needsSource ? '' : (members[0] ?? ''))
  const database = useMutation({
    mutationFn: () =>
      tasks.run({
        node: source,
        title: t('new.databaseTask', { name: names.title }),
        arguments: ['new', 'postgresql', ...names.options, `--address=${answers.address}`, '--apply'],
      }),
    onSuccess: (task) => task.state === 'Succeeded' && setCreatedGroup(name),
  })
  if (createdGroup) return <CreatedGroups cluster={cluster} groups={[createdGroup]} />
  const nodes = isFarm
    ? members.filter((node) => !excluded.includes(node))
    : getGroupNodes(cluster, source, excluded)
  const bothMayWrite = cluster.view?.policy === 'alone-allowed'
  const isComplete = names.isValid && source !== '' && (!balancing || isValidBalancing(balancing))
  const items = isComplete ? buildManifests({ ...answers, name, displayName, nodes, bothMayWrite }) : []
  const getFault = (kind: string, suffix: string, field: string) => {
    const fault = faults.get(`${kind}/${suffix ? `${name}-${suffix}` : name}`)?.get(field)
    return fault
  }
  const suggest = <T,>(pick: (inventory: (typeof inventories)[number]) => T[]) => [
    ...new Set(inventories.flatMap(pick)),
  ]
  const toOptions = (values: string[]) =>
    values.map((option) => ({ value: option, label: t(`new.${option}`) }))
  return (
    <div className="stack">
      {isFarm && <p>{t('farm.hint')}</p>}
      <Panel title={t('new.what')}>
        <div className="stack">
          <NameFields names={names} />
          <Select
            label={t('new.serviceType')}
            data={toOptions(['program', 'unit', ...(isFarm ? [] : ['database', 'dataOnly'])])}
            value={serviceType}
            onChange={(next) =>
              update({
                serviceType: next as WizardAnswers['serviceType'],
                ...(next === 'dataOnly' && storage === 'noData' && { storage: 'directory' }),
              })
            }
            allowDeselect={false}
          />
          {serviceType === 'unit' && (
            <Autocomplete
              label={t('new.unitName')}
              description={t(isFarm ? 'farm.unitHint' : 'new.unitHint')}
              placeholder="nginx.service"
              data={suggest((inventory) => inventory.units.map((unit) => unit.name)).sort()}
              limit={30}
              value={answers.unit}
              onChange={(unit) => update({ unit })}
              error={getFault('SystemdUnit', 'service', 'spec.unit')}
            />
          )}
          {serviceType === 'program' && (
            <TextInput
              label={t('settings.command')}
              description={t('new.programHint')}
              placeholder="nginx -g 'daemon off;'"
              value={answers.command}
              onChange={(event) => update({ command: event.currentTarget.value })}
              error={getFault('Application', 'app', 'spec.run.command')}
              autoComplete="off"
              spellCheck={false}
            />
          )}
        </div>
      </Panel>
      <Panel title={t('new.where')}>
        <div className="stack">
          <TextInput
            label={t('new.address')}
            description={t(isFarm ? 'farm.addressHint' : 'new.addressHint')}
            placeholder="192.0.2.100/24"
            value={answers.address}
            onChange={(event) => update({ address: event.currentTarget.value.trim() })}
            error={
              getFault('VirtualIP', 'ip', 'spec.address') ?? getFault('VirtualIP', 'ip', 'spec.interface')
            }
            autoComplete="off"
          />
        </div>
      </Panel>
      {balancing && (
        <BalancingFields
          {...{ members, excluded, balancing }}
          onExclude={setExcluded}
          onChange={(changed) => update({ balancing: changed })}
        />
      )}
      {isDatabase ? (
        <Panel title={t('new.more')}>
          <div className="stack">
            <SourceNodeField cluster={cluster} source={source} onChange={setSource} />
            <p>{t('new.databaseHint')}</p>
            {database.error && <Alert color="red">{database.error.message}</Alert>}
            <div>
              <Button
                onClick={() => database.mutate()}
                loading={database.isPending}
                disabled={!isComplete || !answers.address}
              >
                {t('new.createDatabase')}
              </Button>
            </div>
          </div>
        </Panel>
      ) : (
        <>
          <Panel title={t(isFarm ? 'group.monitors' : 'new.more')}>
            <div className="stack">
              {!isFarm && (
                <Select
                  label={t('new.storage')}
                  data={toOptions(['noData', 'directory', 'sharedDisk'])}
                  value={storage}
                  onChange={(next) => update({ storage: next as WizardAnswers['storage'] })}
                  allowDeselect={false}
                />
              )}
              {storage === 'directory' && (
                <>
                  <TextInput
                    label={t('new.directoryPath')}
                    description={[t('new.directoryHint'), bothMayWrite && t('new.bothMayWrite')]
                      .filter(Boolean)
                      .join(' ')}
                    placeholder="/srv/data"
                    value={answers.directory}
                    onChange={(event) => update({ directory: event.currentTarget.value.trim() })}
                    error={getFault('ReplicatedDirectory', 'data', 'spec.path')}
                    autoComplete="off"
                  />
                  <SourceNodeField cluster={cluster} source={source} onChange={setSource} />
                </>
              )}
              {storage === 'sharedDisk' && (
                <>
                  <Autocomplete
                    label={t('new.device')}
                    placeholder="/dev/disk/by-id/..."
                    data={suggest((inventory) =>
                      inventory.disks.filter((disk) => !disk.mounted).map((disk) => disk.stable),
                    )}
                    value={answers.device}
                    onChange={(device) => update({ device })}
                    error={getFault('SharedDisk', 'disk', 'spec.device')}
                  />
                  <TextInput
                    label={t('new.mountPoint')}
                    placeholder="/srv/web"
                    value={answers.mountPoint}
                    onChange={(event) => update({ mountPoint: event.currentTarget.value.trim() })}
                    error={getFault('SharedDisk', 'disk', 'spec.mountPoint')}
                  />
                </>
              )}
              {!isFarm && (
                <StandbyNodesField
                  cluster={cluster}
                  source={source}
                  excluded={excluded}
                  onChange={setExcluded}
                />
              )}
              {serviceType !== 'dataOnly' && (
                <Input.Wrapper label={t('new.check')} description={t('new.checkHint')}>
                  <SegmentedControl
                    mt={4}
                    aria-label={t('new.check')}
                    data={toOptions(['none', 'http', 'tcp'])}
                    value={answers.checkType}
                    onChange={(next) => update({ checkType: next as WizardAnswers['checkType'] })}
                  />
                </Input.Wrapper>
              )}
              {serviceType !== 'dataOnly' && answers.checkType === 'http' && (
                <TextInput
                  label="URL"
                  placeholder="http://127.0.0.1/"
                  value={answers.url}
                  onChange={(event) => update({ url: event.currentTarget.value.trim() })}
                  error={getFault('Monitor', 'answers', 'spec.http.url')}
                />
              )}
              {serviceType !== 'dataOnly' && answers.checkType === 'tcp' && (
                <NumberInput
                  label={t('new.port')}
                  value={answers.port}
                  min={1}
                  max={65535}
                  onChange={(port) => update({ port: Number(port) })}
                />
              )}
            </div>
          </Panel>
          {items.length > 0 && !isFarm && (
            <Panel title={t('settings.summary')}>
              <ul>
                {items.flatMap((item) =>
                  summarizeManifest(item, t).map((text) => <li key={item.metadata.name + text}>{text}</li>),
                )}
              </ul>
            </Panel>
          )}
          <Review
            draft={{
              ...createNewDraft(cluster.id, items),
              reset: async () => setAnswers(defaults),
            }}
            active=""
            onFaults={setFaults}
            onSaved={() => setCreatedGroup(name)}
          />
        </>
      )}
    </div>
  )
}
