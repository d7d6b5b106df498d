import { Alert, Button, MultiSelect, Select, Switch, TextInput } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { CodeBlock } from '../../components/CodeBlock'
import { Panel } from '../../components/Panel'
import { WaitForGroups } from '../../components/WaitForGroups'
import { createNewDraft } from '../../form/draft'
import type { Manifest } from '../../form/manifests'
import { Review } from '../../form/Review'
import {
  Manifests,
  type Module,
  Modules as ModuleService,
  type Question,
} from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { usePermissions } from '../../state/permissions'
import type { Cluster } from '../../state/snapshot'
import { CreatedGroups } from './CreatedGroups'
import { getEligibleNodes } from './Wizard'

type Answers = Record<string, string>

/** Return whether a question applies, given the answers so far. This mirrors hasys/modules/definition.py. */
const isQuestionActive = (question: Question, answers: Answers) =>
  Object.entries(question.when).every(([name, expected]) =>
    expected === '*' ? !!answers[name] : expected.split(',').includes(answers[name] ?? ''),
  )

/** Return the initial answers for a module. An address that was entered for another module is kept. */
const getInitialAnswers = (module: Module | undefined, answers: Answers): Answers =>
  Object.fromEntries(
    module?.questions.map((question) => [
      question.name,
      (question.type === 'address' && answers[question.name]) || (question.found ? '' : question.default),
    ]) ?? [],
  )

/**
 * Let the user pick a module and answer its questions, then show the command that protects the service, and
 * finally its start.
 */
export function ModuleForm({ cluster }: { cluster: Cluster }) {
  const { t, language } = useI18n()
  const [name, setName] = useState<string | null>(null)
  const [answers, setAnswers] = useState<Answers>({})
  const [nodes, setNodes] = useState(getEligibleNodes(cluster))
  const [group, setGroup] = useState('')
  const [createdGroup, setCreatedGroup] = useState('')
  const modulesQuery = useQuery({ queryKey: ['modules'], queryFn: () => rpc(ModuleService.method.list, {}) })
  const modules = modulesQuery.data?.modules ?? []
  const module = modules.find((candidate) => candidate.name === name)
  const generation = useMutation({
    mutationFn: async () => {
      const generated = await rpc(ModuleService.method.make, { module: name ?? '', group, nodes, answers })
      const parsed = generated.text ? await rpc(Manifests.method.read, { text: generated.text }) : undefined
      return { generated, items: parsed?.json ? (JSON.parse(parsed.json) as Manifest[]) : [] }
    },
  })
  const pickLanguage = (texts: Record<string, string>) => texts[language] ?? texts.en ?? ''
  const selectModule = (next: string | null) => {
    const selected = modules.find((candidate) => candidate.name === next)
    setName(next)
    if (!group || group === name) setGroup(next ?? '')
    setAnswers(getInitialAnswers(selected, answers))
    generation.reset()
  }
  const permissions = usePermissions(cluster.id)
  const generated = generation.data?.generated
  const taken = cluster.groups.has(group)
  if (createdGroup)
    return (
      <>
        <CreatedGroups cluster={cluster} groups={[createdGroup]} />
        {generated && pickLanguage(generated.notes) && (
          <p className="small">{pickLanguage(generated.notes)}</p>
        )}
      </>
    )
  const setAnswer = (question: string, answer: string) => {
    setAnswers({ ...answers, [question]: answer })
    generation.reset()
  }
  return (
    <div className="stack">
      <Panel title={t('new.module')}>
        <div className="stack">
          <Select
            aria-label={t('new.module')}
            placeholder={t('new.moduleNone')}
            data={modules.map((option) => ({ value: option.name, label: pickLanguage(option.title) }))}
            value={name}
            onChange={selectModule}
            searchable
          />
          {module && (
            <>
              {pickLanguage(module.about) && <p className="small">{pickLanguage(module.about)}</p>}
              <TextInput
                label={t('new.group')}
                value={group}
                onChange={(event) => {
                  setGroup(event.currentTarget.value.trim().toLowerCase())
                  generation.reset()
                }}
                error={taken && t('new.taken')}
                autoComplete="off"
              />
              <ModuleQuestions
                module={module}
                answers={answers}
                onAnswer={setAnswer}
                pickLanguage={pickLanguage}
                faults={generated?.faults ?? {}}
              />
              <MultiSelect
                label={t('new.nodes')}
                description={t('new.nodesData')}
                data={getEligibleNodes(cluster)}
                value={nodes}
                onChange={(next) => {
                  setNodes(next)
                  generation.reset()
                }}
              />
              {generation.error && <Alert color="red">{generation.error.message}</Alert>}
              <Button onClick={() => generation.mutate()} loading={generation.isPending} disabled={taken}>
                {t('new.generate')}
              </Button>
            </>
          )}
        </div>
      </Panel>
      {generated?.command && (
        <Panel title={t('new.onServer')}>
          <CodeBlock description={t('new.moduleHint', { node: nodes[0] })} text={generated.command} />
          <WaitForGroups
            key={group}
            cluster={cluster.id}
            groups={[group]}
            onCreated={() => setCreatedGroup(group)}
          />
        </Panel>
      )}
      {generated?.text && permissions.edit && (
        <>
          <Panel title={t('new.saveHere')}>
            {generated.before.length > 0 ? (
              <CodeBlock description={t('new.before')} text={generated.before.join('\n')} />
            ) : (
              <p>{t('new.nothingBefore')}</p>
            )}
          </Panel>
          <Review
            draft={createNewDraft(cluster.id, generation.data?.items ?? [])}
            active=""
            onFaults={() => {}}
            onSaved={() => setCreatedGroup(group)}
          />
        </>
      )}
    </div>
  )
}

function ModuleQuestions({
  module,
  answers,
  onAnswer,
  pickLanguage,
  faults,
}: {
  module: Module
  answers: Answers
  onAnswer: (question: string, answer: string) => void
  pickLanguage: (texts: Record<string, string>) => string
  faults: Record<string, string>
}) {
  const { t } = useI18n()
  return module.questions
    .filter((question) => isQuestionActive(question, answers))
    .map((question) => {
      const labelProps = {
        label: pickLanguage(question.title),
        description: pickLanguage(question.help) || undefined,
      }
      const error = faults[question.name] || undefined
      const value = answers[question.name] ?? ''
      if (question.type === 'flag')
        return (
          <Switch
            key={question.name}
            {...labelProps}
            checked={value === 'yes'}
            onChange={(event) => onAnswer(question.name, event.currentTarget.checked ? 'yes' : 'no')}
          />
        )
      if (question.type === 'choice')
        return (
          <Select
            key={question.name}
            {...labelProps}
            data={question.of}
            value={value}
            onChange={(next) => next && onAnswer(question.name, next)}
            allowDeselect={false}
            error={error}
          />
        )
      return (
        <TextInput
          key={question.name}
          {...labelProps}
          value={value}
          onChange={(event) => onAnswer(question.name, event.currentTarget.value)}
          error={error}
          placeholder={question.found ? t('new.autoDetected') : undefined}
          autoComplete="off"
          spellCheck={false}
        />
      )
    })
}
