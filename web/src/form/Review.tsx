// The last step of every form: it shows the changes and their effects and asks for confirmation. A user
// without permission gets the equivalent command instead.
import { Alert, Button, Modal } from '@mantine/core'
import { notifications } from '@mantine/notifications'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useEffect, useRef } from 'react'
import { ApiError, rpc } from '../api/client'
import { CodeBlock } from '../components/CodeBlock'
import { WaitForGroups } from '../components/WaitForGroups'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { type Fault, Resources } from '../generated/hasys/v1/api_pb'
import type { Object$ } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import { type Draft, EditConflictError, fetchStoredObjects, saveDraft, serializeManifests } from './draft'
import { type Effect, getEffects } from './effects'
import { useFieldLabels } from './labels'
import { type Change, diffManifests, diffValues, getManifestKey, type Manifest } from './manifests'
import classes from './Review.module.css'

/** Validation errors from the server, indexed as KIND/NAME -> field path -> message. */
export type Faults = ReadonlyMap<string, ReadonlyMap<string, string>>

export function indexFaults(faults: readonly Fault[]): Faults {
  const result = new Map<string, Map<string, string>>()
  for (const { key, field, message } of faults) {
    const name = `${key?.kind}/${key?.name}`
    const fields = result.get(name) ?? new Map<string, string>()
    result.set(name, fields.set(field, [fields.get(field), message].filter(Boolean).join('; ')))
  }
  return result
}

interface ValidationResult {
  objects: readonly Object$[]
  yaml: string
  /** The reason why this user cannot save the objects through this manager. */
  denied: string
}

/**
 * Return whether the draft holds cluster-wide settings. Only an administrator can save them, and a manager is
 * not one.
 */
const isClusterSettings = (draft: Draft) => !draft.group && !draft.isNew

/** Have the manager parse the forms, then have the cluster validate the result in a dry run. */
async function validate(draft: Draft): Promise<ValidationResult> {
  const parsed = await rpc(Manifests.method.read, {
    text: serializeManifests(draft.items),
    rules: isClusterSettings(draft),
  })
  const faults = parsed.faults.flatMap(({ fault }) => fault ?? [])
  if (faults.length) throw new ValidationError(faults)
  try {
    await rpc(
      Resources.method.apply,
      { objects: parsed.objects, dryRun: true, prune: !draft.isNew },
      draft.cluster,
    )
  } catch (error) {
    const faults = error instanceof ApiError ? (error.refusal?.faults?.faults ?? []) : []
    const denied = (error instanceof ApiError && error.code === 'denied') || faults.some(isDenial)
    if (!denied) throw faults.length ? new ValidationError(faults) : error
    return {
      ...parsed,
      yaml: isClusterSettings(draft) ? await getChangedYaml(draft) : parsed.yaml,
      denied: faults.find(isDenial)?.message ?? String((error as Error).message),
    }
  }
  return { ...parsed, denied: '' }
}

/** Return the YAML of the changed objects only, so that running the command changes nothing else. */
async function getChangedYaml({ changes }: Draft): Promise<string> {
  const items = changes.flatMap(({ after }) => after ?? [])
  return items.length ? (await rpc(Manifests.method.read, { text: serializeManifests(items) })).yaml : ''
}

/** Build the command that an administrator runs on a node on this user's behalf. */
function buildApplyCommand(draft: Draft, yaml: string): string {
  const prune = draft.group ? '--prune ' : ''
  const deleted = isClusterSettings(draft) ? draft.changes.filter(({ after }) => !after) : []
  return [
    ...(yaml ? [`hasys apply ${prune}-f - <<'END'\n${yaml}END`] : []),
    ...deleted.map(({ before }) => `hasys delete ${before?.kind.toLowerCase()}/${before?.metadata.name}`),
  ].join('\n')
}

class ValidationError extends Error {
  constructor(readonly faults: readonly Fault[]) {
    super(faults.map((fault) => `${fault.key?.name} ${fault.field}: ${fault.message}`).join('\n'))
  }
}

const isDenial = (fault: Fault) => fault.code === 'AdministratorOnly'

interface ReviewProps {
  draft: Draft
  /** The node that currently runs the group, or empty if the group is not running. */
  active: string
  onFaults: (faults: Faults) => void
  /** Called after all objects have been saved. */
  onSaved?: () => void
}

export function Review({ draft, active, onFaults, onSaved }: ReviewProps) {
  const { t } = useI18n()
  const validation = useMutation({
    mutationFn: () => validate(draft),
    onMutate: () => onFaults(new Map()),
    onError: (error) => error instanceof ValidationError && onFaults(indexFaults(error.faults)),
  })
  const saveMutation = useMutation({
    mutationFn: (objects: readonly Object$[]) => saveDraft(draft, objects),
    onSuccess: async () => {
      notifications.show({ message: t('review.saved'), color: 'green' })
      validation.reset()
      onSaved?.()
      await draft.reset()
    },
  })
  const close = () => {
    validation.reset()
    saveMutation.reset()
  }
  const { changes } = draft
  const handleApplied = async () => {
    notifications.show({ message: t('review.saved'), color: 'green' })
    validation.reset()
    await draft.reset()
  }
  const hasConflict = saveMutation.error instanceof EditConflictError
  return (
    <div className={classes.bar}>
      <span className="quiet">{t('review.changes', { count: changes.length })}</span>
      <span className="row">
        <Button variant="default" disabled={!changes.length} onClick={() => draft.reset()}>
          {t('review.discard')}
        </Button>
        <Button disabled={!changes.length} loading={validation.isPending} onClick={() => validation.mutate()}>
          {t('review.open')}
        </Button>
      </span>
      {validation.error && (
        <Alert color="red" role="alert" className={classes.wide} title={t('review.invalid')}>
          {validation.error.message.split('\n').map((line) => (
            <p key={line}>{line}</p>
          ))}
        </Alert>
      )}
      <Modal
        opened={validation.data !== undefined}
        onClose={close}
        size="xl"
        title={t('review.title')}
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        {validation.data && (
          <div className="stack">
            <EffectList effects={getEffects(changes, active)} />
            {changes.map((change) => (
              <ChangeDiff key={getChangeKey(change)} change={change} />
            ))}
            {validation.data.denied ? (
              <>
                <CodeBlock
                  description={t('review.denied')}
                  text={buildApplyCommand(draft, validation.data.yaml)}
                />
                {draft.isNew ? (
                  <WaitForGroups
                    cluster={draft.cluster}
                    groups={getGroupNames(draft)}
                    onCreated={() => onSaved?.()}
                  />
                ) : (
                  <WaitForApply draft={draft} onApplied={handleApplied} />
                )}
              </>
            ) : (
              <>
                {saveMutation.error && (
                  <Alert color="red" role="alert">
                    {hasConflict ? t('review.conflict') : saveMutation.error.message}
                  </Alert>
                )}
                <div className="row" style={{ justifyContent: 'flex-end' }}>
                  <Button variant="default" onClick={close}>
                    {t('review.back')}
                  </Button>
                  {hasConflict ? (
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
                      loading={saveMutation.isPending}
                      onClick={() => saveMutation.mutate(validation.data.objects)}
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

const getGroupNames = ({ items }: Draft) =>
  items.filter(({ kind }) => kind === 'Group').map(({ metadata }) => metadata.name)

const POLL_INTERVAL_MS = 3000

/** Poll until an administrator has run the command, so that the page can then show the stored state. */
function WaitForApply({ draft, onApplied }: { draft: Draft; onApplied: () => void }) {
  const { t } = useI18n()
  const { data } = useQuery({
    queryKey: ['typed', draft.cluster, draft.group],
    queryFn: () => fetchStoredObjects(draft.cluster, draft.group),
    refetchInterval: POLL_INTERVAL_MS,
    gcTime: 0,
  })
  const onAppliedRef = useRef(onApplied)
  onAppliedRef.current = onApplied
  useEffect(() => {
    const changedKeys = new Set(
      diffManifests(draft.original ?? [], data?.manifests ?? draft.original ?? []).map(getChangeKey),
    )
    if (draft.changes.length && draft.changes.every((change) => changedKeys.has(getChangeKey(change))))
      onAppliedRef.current()
  }, [data, draft])
  return <p className="quiet small">{t('review.waiting')}</p>
}

const getChangeKey = ({ before, after }: Change) => getManifestKey((after ?? before) as Manifest)

/** Describe the effects of the changes on the service. */
function EffectList({ effects }: { effects: Effect[] }) {
  const { t } = useI18n()
  const disruptive = effects.filter((effect) => effect.disruptive)
  return (
    <div className={classes.effects} data-health={disruptive.length ? 'alone' : 'well'}>
      <b>{t(disruptive.length ? 'review.disruptive' : 'review.nonDisruptive')}</b>
      <ul>
        {[...disruptive, ...effects.filter((effect) => !effect.disruptive)].map((effect) => (
          <li key={`${effect.kind} ${effect.name}`}>
            {t(`effect.${effect.kind}`, { name: effect.name, node: effect.node })}
          </li>
        ))}
      </ul>
    </div>
  )
}

function ChangeDiff({ change: { before, after } }: { change: Change }) {
  const { t } = useI18n()
  const { getLabel } = useFieldLabels()
  const manifest = after ?? before
  if (!manifest) return null
  const lines = before && after ? diffValues(before, after) : []
  return (
    <section>
      <b>{manifest.metadata.name}</b>{' '}
      <span className="quiet">
        {t(`kind.${manifest.kind}`, { defaultValue: manifest.kind })}
        {!before && ` · ${t('review.new')}`}
        {!after && ` · ${t('review.deleted')}`}
      </span>
      {lines.length > 0 && (
        <ul className={classes.lines}>
          {lines.map((line) => (
            <li key={line.path}>
              <span className="quiet">{formatPath(line.path, getLabel)}</span>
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

/** Format a field path for display, for example spec.nodes[0].priority as "Nodes 1 › Priority". */
function formatPath(path: string, getLabel: (field: string) => string): string {
  return path
    .replace(/^spec\./, '')
    .split('.')
    .map((part) =>
      part.replace(
        /^(\w+)(?:\[(\d+)\])?$/,
        (_, fieldName, index) => getLabel(fieldName) + (index ? ` ${Number(index) + 1}` : ''),
      ),
    )
    .join(' › ')
}
