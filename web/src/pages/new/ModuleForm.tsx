import { Alert, Button, MultiSelect, Select, Switch, TextInput } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../../api/client'
import { Command } from '../../components/CodeBlock'
import { Panel } from '../../components/Panel'
import { Awaited } from '../../components/WaitForGroups'
import { freshDraft } from '../../form/draft'
import type { Manifest } from '../../form/manifests'
import { Review } from '../../form/Review'
import {
  Manifests,
  type Module,
  Modules as ModuleService,
  type Question,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { useRights } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { Done } from './CreatedGroups'
import { runners } from './Wizard'

type Answers = Record<string, string>

/** Is the question asked, after these answers? As hasys/modules/module.py has it. */
const holds = (one: Question, answers: Answers) =>
  Object.entries(one.when).every(([name, wanted]) =>
    wanted === '*' ? !!answers[name] : wanted.split(',').includes(answers[name] ?? ''),
  )

/** What stands in the form when a module is chosen: an address that was typed for another one still fits. */
const begun = (module: Module | undefined, answers: Answers): Answers =>
  Object.fromEntries(
    module?.questions.map((one) => [
      one.name,
      (one.type === 'address' && answers[one.name]) || (one.found ? '' : one.default),
    ]) ?? [],
  )

/** A service, its questions, the command that protects it, and then its start. */
export function Modules({ cluster }: { cluster: Cluster }) {
  const { t, said, language } = useWords()
  const [name, setName] = useState<string | null>(null)
  const [answers, setAnswers] = useState<Answers>({})
  const [nodes, setNodes] = useState(runners(cluster))
  const [group, setGroup] = useState('')
  const [done, setDone] = useState('')
  const all = useQuery({ queryKey: ['modules'], queryFn: () => ask(ModuleService.method.list, {}) })
  const modules = all.data?.modules ?? []
  const module = modules.find((one) => one.name === name)
  const making = useMutation({
    mutationFn: async () => {
      const made = await ask(ModuleService.method.make, { module: name ?? '', group, nodes, answers })
      const read = made.text ? await ask(Manifests.method.read, { text: made.text }) : undefined
      return { made, items: read?.json ? (JSON.parse(read.json) as Manifest[]) : [] }
    },
  })
  const own = (texts: Record<string, string>) => texts[language] ?? texts.en ?? ''
  const choose = (next: string | null) => {
    const found = modules.find((one) => one.name === next)
    setName(next)
    if (!group || group === name) setGroup(next ?? '')
    setAnswers(begun(found, answers))
    making.reset()
  }
  const rights = useRights(cluster.id)
  const made = making.data?.made
  const taken = cluster.groups.has(group)
  if (done)
    return (
      <>
        <Done cluster={cluster} groups={[done]} />
        {made && own(made.notes) && <p className="small">{own(made.notes)}</p>}
      </>
    )
  const set = (question: string, answer: string) => {
    setAnswers({ ...answers, [question]: answer })
    making.reset()
  }
  return (
    <div className="stack">
      <Panel title={t('new.module')}>
        <div className="stack">
          <Select
            aria-label={t('new.module')}
            placeholder={t('new.moduleNone')}
            data={modules.map((one) => ({ value: one.name, label: own(one.title) }))}
            value={name}
            onChange={choose}
            searchable
          />
          {module && (
            <>
              {own(module.about) && <p className="small">{own(module.about)}</p>}
              <TextInput
                label={t('new.group')}
                value={group}
                onChange={(event) => {
                  setGroup(event.currentTarget.value.trim().toLowerCase())
                  making.reset()
                }}
                error={taken && t('new.taken')}
                autoComplete="off"
              />
              <Asked module={module} answers={answers} set={set} own={own} faults={made?.faults ?? {}} />
              <MultiSelect
                label={t('new.nodes')}
                description={t('new.nodesData')}
                data={runners(cluster)}
                value={nodes}
                onChange={(next) => {
                  setNodes(next)
                  making.reset()
                }}
              />
              {making.error && <Alert color="red">{said(making.error.message)}</Alert>}
              <Button onClick={() => making.mutate()} loading={making.isPending} disabled={taken}>
                {t('new.make')}
              </Button>
            </>
          )}
        </div>
      </Panel>
      {made?.command && (
        <Panel title={t('new.onServer')}>
          <Command about={t('new.moduleHint', { node: nodes[0] })} text={made.command} />
          <Awaited key={group} cluster={cluster.id} groups={[group]} made={() => setDone(group)} />
        </Panel>
      )}
      {made?.text && rights.edit && (
        <>
          <Panel title={t('new.here')}>
            {made.before.length > 0 ? (
              <Command about={t('new.before')} text={made.before.join('\n')} />
            ) : (
              <p>{t('new.nothingBefore')}</p>
            )}
          </Panel>
          <Review
            draft={freshDraft(cluster.id, making.data?.items ?? [])}
            active=""
            show={() => {}}
            saved={() => setDone(group)}
          />
        </>
      )}
    </div>
  )
}

function Asked({
  module,
  answers,
  set,
  own,
  faults,
}: {
  module: Module
  answers: Answers
  set: (question: string, answer: string) => void
  own: (texts: Record<string, string>) => string
  faults: Record<string, string>
}) {
  const { t, said } = useWords()
  return module.questions
    .filter((one) => holds(one, answers))
    .map((one) => {
      const told = { label: own(one.title), description: own(one.help) || undefined }
      const error = said(faults[one.name] ?? '') || undefined
      const value = answers[one.name] ?? ''
      if (one.type === 'flag')
        return (
          <Switch
            key={one.name}
            {...told}
            checked={value === 'yes'}
            onChange={(event) => set(one.name, event.currentTarget.checked ? 'yes' : 'no')}
          />
        )
      if (one.type === 'choice')
        return (
          <Select
            key={one.name}
            {...told}
            data={one.of}
            value={value}
            onChange={(next) => next && set(one.name, next)}
            allowDeselect={false}
            error={error}
          />
        )
      return (
        <TextInput
          key={one.name}
          {...told}
          value={value}
          onChange={(event) => set(one.name, event.currentTarget.value)}
          error={error}
          placeholder={one.found ? t('new.found') : undefined}
          autoComplete="off"
          spellCheck={false}
        />
      )
    })
}
