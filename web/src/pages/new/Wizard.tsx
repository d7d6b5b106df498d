import { Autocomplete, MultiSelect, NumberInput, SegmentedControl, Switch, TextInput } from '@mantine/core'
import { useState } from 'react'
import { Command } from '../../components/CodeBlock'
import { Panel } from '../../components/Panel'
import { Awaited } from '../../components/WaitForGroups'
import { freshDraft } from '../../form/draft'
import { type Faults, Review } from '../../form/Review'
import { useInventories } from '../../form/suggestions'
import { sentencesOf } from '../../form/summary'
import { type Answers, beginning, NOTHING } from '../../form/wizard'
import { useWords } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { Done } from './CreatedGroups'

/** Who may run it; the preferred ones first. */
export const runners = (cluster: Cluster) =>
  [...cluster.nodes.values()].filter((one) => one.role !== 'Witness').map((one) => one.name)

export function Questions({ cluster }: { cluster: Cluster }) {
  const { t, said } = useWords()
  const members = runners(cluster)
  const [answers, setAnswers] = useState<Answers>({ ...NOTHING, nodes: members })
  const [faults, setFaults] = useState<Faults>(new Map())
  const [disk, setDisk] = useState(false)
  const [done, setDone] = useState('')
  const inventories = useInventories(cluster.id, members)
  const set = (change: Partial<Answers>) => setAnswers({ ...answers, ...change })
  if (done) return <Done cluster={cluster} groups={[done]} />
  const { name, runs } = answers
  const taken = cluster.groups.has(name)
  const items = name && !taken ? beginning(answers) : []
  const wrong = (kind: string, word: string, field: string) => {
    const found = faults.get(`${kind}/${word ? `${name}-${word}` : name}`)?.get(field)
    return found && said(found)
  }
  const offer = <T,>(pick: (one: (typeof inventories)[number]) => T[]) => [
    ...new Set(inventories.flatMap(pick)),
  ]
  const choice = (words: string[]) => words.map((one) => ({ value: one, label: t(`new.${one}`) }))
  return (
    <div className="stack">
      <Panel title={t('new.what')}>
        <div className="stack">
          <TextInput
            label={t('settings.name')}
            description={t('settings.nameHint')}
            placeholder="web"
            value={name}
            onChange={(event) => set({ name: event.currentTarget.value.trim().toLowerCase() })}
            error={taken ? t('new.taken') : wrong('Group', '', 'metadata.name')}
            autoComplete="off"
            spellCheck={false}
          />
          <SegmentedControl
            aria-label={t('new.what')}
            data={choice(['unit', 'program', 'database'])}
            value={runs}
            onChange={(next) => set({ runs: next as Answers['runs'] })}
          />
          {runs === 'unit' && (
            <Autocomplete
              label={t('new.unitName')}
              description={t('new.unitHint')}
              placeholder="nginx.service"
              data={offer((one) => one.units.map((unit) => unit.name)).sort()}
              limit={30}
              value={answers.unit}
              onChange={(unit) => set({ unit })}
              error={wrong('SystemdUnit', 'service', 'spec.unit')}
            />
          )}
          {runs === 'program' && (
            <TextInput
              label={t('settings.command')}
              description={t('new.programHint')}
              placeholder="nginx -g 'daemon off;'"
              value={answers.command}
              onChange={(event) => set({ command: event.currentTarget.value })}
              error={wrong('Application', 'app', 'spec.run.command')}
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
            onChange={(event) => set({ address: event.currentTarget.value.trim() })}
            error={wrong('VirtualIP', 'ip', 'spec.address') ?? wrong('VirtualIP', 'ip', 'spec.interface')}
            autoComplete="off"
          />
          {runs !== 'database' && (
            <MultiSelect
              label={t('new.nodes')}
              description={t('new.nodesHint')}
              data={members}
              value={[...answers.nodes]}
              onChange={(nodes) => set({ nodes })}
              error={wrong('Group', '', 'spec.nodes')}
            />
          )}
        </div>
      </Panel>
      {runs === 'database' ? (
        <Panel title={t('new.onServer')}>
          <Command
            about={t('new.databaseHint')}
            text={`hasys new postgresql --group ${name || 'db'} --address ${answers.address || '192.0.2.100/24'} --apply`}
          />
          <Awaited
            key={name}
            cluster={cluster.id}
            groups={[name || 'db']}
            made={() => setDone(name || 'db')}
          />
        </Panel>
      ) : (
        <>
          <Panel title={t('new.more')}>
            <div className="stack">
              <Switch
                label={t('new.disk')}
                checked={disk}
                onChange={(event) => {
                  setDisk(event.currentTarget.checked)
                  set({ device: '', mountPoint: '' })
                }}
              />
              {disk && (
                <>
                  <Autocomplete
                    label={t('new.device')}
                    placeholder="/dev/disk/by-id/..."
                    data={offer((one) =>
                      one.disks.filter((found) => !found.mounted).map((found) => found.stable),
                    )}
                    value={answers.device}
                    onChange={(device) => set({ device })}
                    error={wrong('SharedDisk', 'disk', 'spec.device')}
                  />
                  <TextInput
                    label={t('new.mountPoint')}
                    placeholder="/srv/web"
                    value={answers.mountPoint}
                    onChange={(event) => set({ mountPoint: event.currentTarget.value.trim() })}
                    error={wrong('SharedDisk', 'disk', 'spec.mountPoint')}
                  />
                </>
              )}
              <div>
                <p className="small">{t('new.check')}</p>
                <SegmentedControl
                  aria-label={t('new.check')}
                  data={choice(['none', 'http', 'tcp'])}
                  value={answers.checks}
                  onChange={(next) => set({ checks: next as Answers['checks'] })}
                />
              </div>
              {answers.checks === 'http' && (
                <TextInput
                  label="URL"
                  placeholder="http://127.0.0.1/"
                  value={answers.url}
                  onChange={(event) => set({ url: event.currentTarget.value.trim() })}
                  error={wrong('Monitor', 'answers', 'spec.http.url')}
                />
              )}
              {answers.checks === 'tcp' && (
                <NumberInput
                  label={t('new.port')}
                  value={answers.port}
                  min={1}
                  max={65535}
                  onChange={(port) => set({ port: Number(port) })}
                />
              )}
            </div>
          </Panel>
          {items.length > 0 && (
            <Panel title={t('settings.means')}>
              <ul>
                {items.flatMap((one) =>
                  sentencesOf(one, t).map((text) => <li key={one.metadata.name + text}>{text}</li>),
                )}
              </ul>
            </Panel>
          )}
          <Review
            draft={{
              ...freshDraft(cluster.id, items),
              reset: async () => setAnswers({ ...NOTHING, nodes: members }),
            }}
            active=""
            show={setFaults}
            saved={() => setDone(name)}
          />
        </>
      )}
    </div>
  )
}
