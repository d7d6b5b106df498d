import { Select, Switch, TextInput } from '@mantine/core'
import { useQuery } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import classes from '../../form/Fields.module.css'
import { type Module, Modules, type Question } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'

export type Answers = Readonly<Record<string, string>>

export function useModules(): readonly Module[] {
  return useQuery({ queryKey: ['modules'], queryFn: () => rpc(Modules.method.list, {}) }).data?.modules ?? []
}

/** Return a function that picks the user's language from a text of a module. */
export function useModuleText() {
  const { language } = useI18n()
  return (texts: Record<string, string>) => texts[language] ?? texts.en ?? ''
}

/** Return the questions that apply, given the answers. This mirrors hasys/modules/definition.py. */
export function getActiveQuestions(module: Module, answers: Answers): Question[] {
  const active: Question[] = []
  const getAnswer = (name: string) => {
    const question = active.find((candidate) => candidate.name === name)
    return question ? (answers[name] ?? question.default) : ''
  }
  for (const question of module.questions) {
    const conditions = Object.entries(question.when)
    if (
      conditions.every(([name, expected]) =>
        expected === '*' ? getAnswer(name) : expected.split(',').includes(getAnswer(name)),
      )
    )
      active.push(question)
  }
  return active
}

/** Return the options that set the changed answers. */
export const toSetOptions = (module: Module, stored: Answers, changed: Answers) =>
  getActiveQuestions(module, { ...stored, ...changed })
    .filter(({ name }) => name in changed && changed[name] !== stored[name])
    .map(({ name }) => `--set=${name}=${changed[name]?.trim()}`)

interface ModuleQuestionsProps {
  questions: readonly Question[]
  answers: Answers
  onAnswer: (question: string, answer: string) => void
  faults?: Answers
}

export function ModuleQuestions({ questions, answers, onAnswer, faults = {} }: ModuleQuestionsProps) {
  const { t } = useI18n()
  const localize = useModuleText()
  return questions.map((question) => {
    const { name, type, found } = question
    const props = {
      label: localize(question.title),
      description: localize(question.help).trim() || undefined,
      error: faults[name] || undefined,
      styles: { description: { whiteSpace: 'pre-line' } },
    }
    const value = answers[name] ?? (found ? '' : question.default)
    if (type === 'flag')
      return (
        <Switch
          key={name}
          {...props}
          checked={value === 'yes'}
          onChange={(event) => onAnswer(name, event.currentTarget.checked ? 'yes' : 'no')}
        />
      )
    if (type === 'choice')
      return (
        <Select
          key={name}
          {...props}
          data={question.of.map((choice) => ({
            value: choice,
            label: t(`new.choice_${choice}`, { defaultValue: choice }),
          }))}
          value={value || null}
          onChange={(next) => onAnswer(name, next ?? '')}
          allowDeselect={question.optional}
          clearable={question.optional}
        />
      )
    return (
      <TextInput
        key={name}
        {...props}
        value={value}
        onChange={(event) => onAnswer(name, event.currentTarget.value)}
        placeholder={found ? t('new.autoDetected') : undefined}
        autoComplete="off"
        spellCheck={false}
      />
    )
  })
}

/** Render the questions that need an answer, and the others under Advanced. */
export function GroupedQuestions({ questions, ...props }: ModuleQuestionsProps) {
  const { t } = useI18n()
  const isAdvanced = ({ advanced, optional, name }: Question) =>
    advanced || optional || name.startsWith('cloud')
  const advanced = questions.filter(isAdvanced)
  return (
    <>
      <ModuleQuestions questions={questions.filter((question) => !isAdvanced(question))} {...props} />
      {advanced.length > 0 && (
        <details
          className={classes.more}
          open={advanced.some(({ name }) => props.faults?.[name]) || undefined}
        >
          <summary>{t('new.advanced')}</summary>
          <div className={classes.fields}>
            <ModuleQuestions questions={advanced} {...props} />
          </div>
        </details>
      )}
    </>
  )
}
