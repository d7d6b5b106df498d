import { Autocomplete, MultiSelect, NumberInput, SegmentedControl, Switch, TextInput } from '@mantine/core'
import { useState } from 'react'
import { CodeBlock } from '../../components/CodeBlock'
import { Panel } from '../../components/Panel'
import { WaitForGroups } from '../../components/WaitForGroups'
import { createNewDraft } from '../../form/draft'
import { type Faults, Review } from '../../form/Review'
import { useInventories } from '../../form/suggestions'
import { summarizeManifest } from '../../form/summary'
import { buildManifests, DEFAULT_ANSWERS, type WizardAnswers } from '../../form/wizard'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { CreatedGroups } from './CreatedGroups'

/** Return the nodes that can run a group, with the preferred ones first. */
export const getEligibleNodes = (cluster: Cluster) =>
  [...cluster.nodes.values()].filter((node) => node.role !== 'Witness').map((node) => node.name)

export function Wizard({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const members = getEligibleNodes(cluster)
  const [answers, setAnswers] = useState<WizardAnswers>({ ...DEFAULT_ANSWERS, nodes: members })
  const [faults, setFaults] = useState<Faults>(new Map())
  const [hasDisk, setHasDisk] = useState(false)
  const [createdGroup, setCreatedGroup] = useState('')
  const inventories = useInventories(cluster.id, members)
  const update = (change: Partial<WizardAnswers>) => setAnswers({ ...answers, ...change })
  if (createdGroup) return <CreatedGroups cluster={cluster} groups={[createdGroup]} />
  const { name, serviceType } = answers
  const taken = cluster.groups.has(name)
  const items = name && !taken ? buildManifests(answers) : []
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
      <Panel title={t('new.what')}>
        <div className="stack">
          <TextInput
            label={t('settings.name')}
            description={t('settings.nameHint')}
            placeholder="web"
            value={name}
            onChange={(event) => update({ name: event.currentTarget.value.trim().toLowerCase() })}
            error={taken ? t('new.taken') : getFault('Group', '', 'metadata.name')}
            autoComplete="off"
            spellCheck={false}
          />
          <SegmentedControl
            aria-label={t('new.what')}
            data={toOptions(['unit', 'program', 'database'])}
            value={serviceType}
            onChange={(next) => update({ serviceType: next as WizardAnswers['serviceType'] })}
          />
          {serviceType === 'unit' && (
            <Autocomplete
              label={t('new.unitName')}
              description={t('new.unitHint')}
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
            description={t('new.addressHint')}
            placeholder="192.0.2.100/24"
            value={answers.address}
            onChange={(event) => update({ address: event.currentTarget.value.trim() })}
            error={
              getFault('VirtualIP', 'ip', 'spec.address') ?? getFault('VirtualIP', 'ip', 'spec.interface')
            }
            autoComplete="off"
          />
          {serviceType !== 'database' && (
            <MultiSelect
              label={t('new.nodes')}
              description={t('new.nodesHint')}
              data={members}
              value={[...answers.nodes]}
              onChange={(nodes) => update({ nodes })}
              error={getFault('Group', '', 'spec.nodes')}
            />
          )}
        </div>
      </Panel>
      {serviceType === 'database' ? (
        <Panel title={t('new.onServer')}>
          <CodeBlock
            description={t('new.databaseHint')}
            text={`hasys new postgresql --group ${name || 'db'} --address ${answers.address || '192.0.2.100/24'} --apply`}
          />
          <WaitForGroups
            key={name}
            cluster={cluster.id}
            groups={[name || 'db']}
            onCreated={() => setCreatedGroup(name || 'db')}
          />
        </Panel>
      ) : (
        <>
          <Panel title={t('new.more')}>
            <div className="stack">
              <Switch
                label={t('new.disk')}
                checked={hasDisk}
                onChange={(event) => {
                  setHasDisk(event.currentTarget.checked)
                  update({ device: '', mountPoint: '' })
                }}
              />
              {hasDisk && (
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
              <div>
                <p className="small">{t('new.check')}</p>
                <SegmentedControl
                  aria-label={t('new.check')}
                  data={toOptions(['none', 'http', 'tcp'])}
                  value={answers.checkType}
                  onChange={(next) => update({ checkType: next as WizardAnswers['checkType'] })}
                />
              </div>
              {answers.checkType === 'http' && (
                <TextInput
                  label="URL"
                  placeholder="http://127.0.0.1/"
                  value={answers.url}
                  onChange={(event) => update({ url: event.currentTarget.value.trim() })}
                  error={getFault('Monitor', 'answers', 'spec.http.url')}
                />
              )}
              {answers.checkType === 'tcp' && (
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
          {items.length > 0 && (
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
              reset: async () => setAnswers({ ...DEFAULT_ANSWERS, nodes: members }),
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
