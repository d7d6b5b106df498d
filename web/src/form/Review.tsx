// The end of every form: what would change and what follows, then the yes. Or the command for somebody who may.
import { Alert, Button, Modal } from '@mantine/core'
import { notifications } from '@mantine/notifications'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useEffect, useRef } from 'react'
import { ask, Refused } from '../api/client'
import { Command } from '../components/CodeBlock'
import { Awaited } from '../components/WaitForGroups'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { type Fault, Resources } from '../generated/hasys/v1/api_pb'
import type { Object$ } from '../generated/hasys/v1/objects_pb'
import { useWords } from '../i18n/format'
import { type Draft, known, Overtaken, save, textOf } from './draft'
import { type Effect, effectsOf } from './effects'
import { useNames } from './labels'
import { type Change, changesOf, differences, keyOf, type Manifest } from './manifests'
import classes from './Review.module.css'

/** Faults of the server and where they belong: KIND/NAME -> path -> text. */
export type Faults = ReadonlyMap<string, ReadonlyMap<string, string>>

export function faultsOf(faults: readonly Fault[]): Faults {
  const made = new Map<string, Map<string, string>>()
  for (const { key, field, message } of faults) {
    const name = `${key?.kind}/${key?.name}`
    const fields = made.get(name) ?? new Map<string, string>()
    made.set(name, fields.set(field, [fields.get(field), message].filter(Boolean).join('; ')))
  }
  return made
}

interface Checked {
  objects: readonly Object$[]
  yaml: string
  /** Why it cannot be stored by this person, through this manager. */
  denied: string
}

/** Are these settings of the cluster itself? Only an administrator stores them, and a manager is none. */
const isOfCluster = (draft: Draft) => !draft.group && !draft.fresh

/** Asks the manager to read the forms, and the cluster whether it would take them. */
async function check(draft: Draft): Promise<Checked> {
  const read = await ask(Manifests.method.read, { text: textOf(draft.items), rules: isOfCluster(draft) })
  const wrong = read.faults.flatMap(({ fault }) => fault ?? [])
  if (wrong.length) throw new Wrong(wrong)
  try {
    await ask(
      Resources.method.apply,
      { objects: read.objects, dryRun: true, prune: !draft.fresh },
      draft.cluster,
    )
  } catch (error) {
    const found = error instanceof Refused ? (error.refusal?.faults?.faults ?? []) : []
    const denied =
      (error instanceof Refused && error.code === 'denied') || found.some(({ message }) => isDenial(message))
    if (!denied) throw found.length ? new Wrong(found) : error
    return {
      ...read,
      yaml: isOfCluster(draft) ? await changed(draft) : read.yaml,
      denied: found.find(({ message }) => isDenial(message))?.message ?? String((error as Error).message),
    }
  }
  return { ...read, denied: '' }
}

/** Only these are typed: who runs the command changes nothing else. */
async function changed({ changes }: Draft): Promise<string> {
  const items = changes.flatMap(({ after }) => after ?? [])
  return items.length ? (await ask(Manifests.method.read, { text: textOf(items) })).yaml : ''
}

/** What an administrator types on a node in place of this person. */
function commandOf(draft: Draft, yaml: string): string {
  const prune = draft.group ? '--prune ' : ''
  const gone = isOfCluster(draft) ? draft.changes.filter(({ after }) => !after) : []
  return [
    ...(yaml ? [`hasys apply ${prune}-f - <<'END'\n${yaml}END`] : []),
    ...gone.map(({ before }) => `hasys delete ${before?.kind.toLowerCase()}/${before?.metadata.name}`),
  ].join('\n')
}

class Wrong extends Error {
  constructor(readonly faults: readonly Fault[]) {
    super(faults.map((one) => `${one.key?.name} ${one.field}: ${one.message}`).join('\n'))
  }
}

const isDenial = (message: string) => message.endsWith('an administrator writes it')

interface ReviewProps {
  draft: Draft
  /** Node that has the group now; empty: it runs nowhere. */
  active: string
  show: (faults: Faults) => void
  /** After everything is stored. */
  saved?: () => void
}

export function Review({ draft, active, show, saved }: ReviewProps) {
  const { t, said } = useWords()
  const checking = useMutation({
    mutationFn: () => check(draft),
    onMutate: () => show(new Map()),
    onError: (error) => error instanceof Wrong && show(faultsOf(error.faults)),
  })
  const saving = useMutation({
    mutationFn: (objects: readonly Object$[]) => save(draft, objects),
    onSuccess: async () => {
      notifications.show({ message: t('review.saved'), color: 'green' })
      checking.reset()
      saved?.()
      await draft.reset()
    },
  })
  const close = () => {
    checking.reset()
    saving.reset()
  }
  const { changes } = draft
  const stored = async () => {
    notifications.show({ message: t('review.saved'), color: 'green' })
    checking.reset()
    await draft.reset()
  }
  const overtaken = saving.error instanceof Overtaken
  return (
    <div className={classes.bar}>
      <span className="quiet">{t('review.changes', { count: changes.length })}</span>
      <span className="row">
        <Button variant="default" disabled={!changes.length} onClick={() => draft.reset()}>
          {t('review.discard')}
        </Button>
        <Button disabled={!changes.length} loading={checking.isPending} onClick={() => checking.mutate()}>
          {t('review.open')}
        </Button>
      </span>
      {checking.error && (
        <Alert color="red" role="alert" className={classes.wide} title={t('review.wrong')}>
          {checking.error.message.split('\n').map((line) => (
            <p key={line}>{said(line)}</p>
          ))}
        </Alert>
      )}
      <Modal
        opened={checking.data !== undefined}
        onClose={close}
        size="xl"
        title={t('review.title')}
        closeButtonProps={{ 'aria-label': t('offer.close') }}
      >
        {checking.data && (
          <div className="stack">
            <Effects effects={effectsOf(changes, active)} />
            {changes.map((change) => (
              <Shown key={nameOf(change)} change={change} />
            ))}
            {checking.data.denied ? (
              <>
                <Command about={t('review.denied')} text={commandOf(draft, checking.data.yaml)} />
                {draft.fresh ? (
                  <Awaited cluster={draft.cluster} groups={groupsOf(draft)} made={() => saved?.()} />
                ) : (
                  <Typing draft={draft} stored={stored} />
                )}
              </>
            ) : (
              <>
                {saving.error && (
                  <Alert color="red" role="alert">
                    {overtaken ? t('review.overtaken') : said(saving.error.message)}
                  </Alert>
                )}
                <div className="row" style={{ justifyContent: 'flex-end' }}>
                  <Button variant="default" onClick={close}>
                    {t('review.back')}
                  </Button>
                  {overtaken ? (
                    <Button
                      onClick={async () => {
                        await draft.reset()
                        close()
                      }}
                    >
                      {t('review.reload')}
                    </Button>
                  ) : (
                    <Button
                      loading={saving.isPending}
                      onClick={() => saving.mutate(checking.data.objects)}
                      data-autofocus
                    >
                      {t('review.save')}
                    </Button>
                  )}
                </div>
              </>
            )}
          </div>
        )}
      </Modal>
    </div>
  )
}

const groupsOf = ({ items }: Draft) =>
  items.filter(({ kind }) => kind === 'Group').map(({ metadata }) => metadata.name)

const LOOK = 3000

/** Waits until somebody has typed the command: then the page shows what is stored. */
function Typing({ draft, stored }: { draft: Draft; stored: () => void }) {
  const { t } = useWords()
  const { data } = useQuery({
    queryKey: ['typed', draft.cluster, draft.group],
    queryFn: () => known(draft.cluster, draft.group),
    refetchInterval: LOOK,
    gcTime: 0,
  })
  const done = useRef(stored)
  done.current = stored
  useEffect(() => {
    const now = new Set(changesOf(draft.before ?? [], data?.manifests ?? draft.before ?? []).map(nameOf))
    if (draft.changes.length && draft.changes.every((change) => now.has(nameOf(change)))) done.current()
  }, [data, draft])
  return <p className="quiet small">{t('review.waiting')}</p>
}

const nameOf = ({ before, after }: Change) => keyOf((after ?? before) as Manifest)

/** In words, what the service will feel. */
function Effects({ effects }: { effects: Effect[] }) {
  const { t } = useWords()
  const felt = effects.filter((one) => one.felt)
  return (
    <div className={classes.effects} data-health={felt.length ? 'alone' : 'well'}>
      <b>{t(felt.length ? 'review.felt' : 'review.unfelt')}</b>
      <ul>
        {[...felt, ...effects.filter((one) => !one.felt)].map((one) => (
          <li key={`${one.what} ${one.name}`}>
            {t(`effect.${one.what}`, { name: one.name, node: one.node })}
          </li>
        ))}
      </ul>
    </div>
  )
}

function Shown({ change: { before, after } }: { change: Change }) {
  const { t } = useWords()
  const { name } = useNames()
  const one = after ?? before
  if (!one) return null
  const lines = before && after ? differences(before, after) : []
  return (
    <section>
      <b>{one.metadata.name}</b>{' '}
      <span className="quiet">
        {t(`kind.${one.kind}`, { defaultValue: one.kind })}
        {!before && ` · ${t('review.new')}`}
        {!after && ` · ${t('review.gone')}`}
      </span>
      {lines.length > 0 && (
        <ul className={classes.lines}>
          {lines.map((line) => (
            <li key={line.path}>
              <span className="quiet">{place(line.path, name)}</span>
              <span>
                {line.before !== undefined && <del>{line.before}</del>}{' '}
                {line.after !== undefined && <ins>{line.after}</ins>}
              </span>
            </li>
          ))}
        </ul>
      )}
    </section>
  )
}

/** spec.nodes[0].priority -> Nodes 1 › Priority */
function place(path: string, name: (field: string) => string): string {
  return path
    .replace(/^spec\./, '')
    .split('.')
    .map((part) =>
      part.replace(/^(\w+)(?:\[(\d+)\])?$/, (_, word, at) => name(word) + (at ? ` ${Number(at) + 1}` : '')),
    )
    .join(' › ')
}
