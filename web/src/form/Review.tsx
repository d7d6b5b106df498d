// The last step of every form: it shows the changes and their effects and asks for confirmation. Changes
// that the user may not save alone become a task, which an administrator approves on a node.
import { Alert, Button, Checkbox, Modal } from '@mantine/core'
import { notifications } from '@mantine/notifications'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { ApiError, hasCode, rpc } from '../api/client'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { Resources } from '../generated/hasys/v1/api_pb'
import type { Object$ } from '../generated/hasys/v1/objects_pb'
import { useI18n } from '../i18n/format'
import { useCluster } from '../state/liveStore'
import { pickTaskNode, useTasks } from '../state/tasks'
import { Changes } from './Changes'
import { buildSaveTask, type Draft, EditConflictError, saveDraft, serializeManifests } from './draft'
import { createFault, type Faults, type FormFault, indexFaults, useFaultTexts } from './faults'
import { findMissingDirectories, MissingDirectories, type NodeDirectory } from './MissingDirectories'
import { type AgentCheck, type AgentUse, checkAgents, listNewAgentUses } from './ocf'
import { checkPrograms, listNewPrograms, type ProgramCheck, type ProgramUse } from './programs'
import classes from './Review.module.css'

interface ValidationResult {
  objects: readonly Object$[]
  yaml: string
  needsApproval: boolean
  /** Absent if the changes name no new program. With an approval, the task checks the programs instead. */
  programs?: ProgramCheck
  agents: AgentCheck
  missingDirectories: readonly NodeDirectory[]
}

class ValidationError extends Error {
  constructor(readonly faults: readonly FormFault[]) {
    super()
  }
}

/** Have the manager parse the forms, then have the cluster validate the result in a dry run. */
async function validate(draft: Draft, localFaults: readonly FormFault[]): Promise<ValidationResult> {
  if (localFaults.length) throw new ValidationError(localFaults)
  const parsed = await rpc(Manifests.method.read, { text: serializeManifests(draft.items), rules: true })
  const faults = parsed.faults.flatMap(({ fault }) => fault ?? [])
  if (faults.length) throw new ValidationError(faults)
  const needsApproval = !(await isAllowed(draft, parsed.objects))
  const uses = listNewPrograms(draft.items, draft.original ?? [])
  const programs = uses.length ? await checkPrograms(draft.cluster, needsApproval ? [] : uses) : undefined
  const agents = await checkAgents(
    draft.cluster,
    listNewAgentUses(draft.items, draft.original ?? []),
    parsed.objects,
  )
  if (agents.faults.length) throw new ValidationError(agents.faults)
  const missingDirectories = await findMissingDirectories(draft)
  return { objects: parsed.objects, yaml: parsed.yaml, needsApproval, programs, agents, missingDirectories }
}

/** Return whether this user may save the objects. Throw `ValidationError` if the cluster finds errors. */
async function isAllowed(draft: Draft, objects: Object$[]): Promise<boolean> {
  try {
    const request = { objects, dryRun: true, prune: !draft.isNew, createOnly: draft.isNew }
    await rpc(Resources.method.apply, request, draft.cluster)
    return true
  } catch (error) {
    const faults = error instanceof ApiError ? (error.refusal?.faults?.faults ?? []) : []
    if (hasCode(error, 'denied') || faults.some(({ code }) => code === 'AdministratorOnly')) return false
    throw faults.length ? new ValidationError(faults) : error
  }
}

/** Only `hasys apply` asks the nodes whether they can replicate a directory that an existing group gains. */
const addsDirectory = ({ isNew, changes }: Draft) =>
  !isNew && changes.some(({ before, after }) => !before && after?.kind === 'ReplicatedDirectory')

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
  const cluster = useCluster(draft.cluster)
  const tasks = useTasks(draft.cluster)
  const { describeFault, findLocalFaults } = useFaultTexts()
  const [ignoresPrograms, setIgnoresPrograms] = useState(false)
  const { changes } = draft
  const toFault = ({ manifest, field, program, node }: ProgramUse) =>
    createFault(manifest, field, t('review.programMissing', { program, node }))
  const toAgentFault = ({ manifest, node }: AgentUse) =>
    createFault(manifest, 'spec.agent', t('ocf.agentMissing', { agent: manifest.spec.agent, node }))
  const findMissing = ({ programs, agents }: ValidationResult) => [
    ...(programs?.missing.map(toFault) ?? []),
    ...agents.missing.map(toAgentFault),
  ]
  const validation = useMutation({
    mutationFn: () => validate(draft, findLocalFaults(changes, cluster)),
    onMutate: () => {
      onFaults(new Map())
      setIgnoresPrograms(false)
      saveMutation.reset()
    },
    onSuccess: (result) => onFaults(indexFaults(findMissing(result))),
    onError: (error) => error instanceof ValidationError && onFaults(indexFaults(error.faults)),
  })
  const saveMutation = useMutation({
    mutationFn: async ({ objects, yaml, needsApproval }: ValidationResult): Promise<boolean> => {
      if (!needsApproval && !addsDirectory(draft)) return Boolean(await saveDraft(draft, objects))
      const spec = await buildSaveTask(draft, yaml, !ignoresPrograms)
      const name = draft.items.find(({ kind }) => kind === 'Group' || kind === 'Cluster')?.metadata.name
      validation.reset() // The task has its own dialog.
      const task = await tasks.run({
        ...spec,
        node: cluster ? pickTaskNode(cluster) : '',
        title: t('review.task', { name }),
      })
      return task.state === 'Succeeded'
    },
    onSuccess: async (isSaved) => {
      if (!isSaved) return
      notifications.show({ message: t('review.saved'), color: 'green' })
      validation.reset()
      onFaults(new Map())
      onSaved?.()
      await draft.reset()
    },
  })
  const close = () => {
    validation.reset()
    saveMutation.reset()
  }
  const discard = async () => {
    await draft.reset()
    onFaults(new Map())
    close()
  }
  const hasConflict = saveMutation.error instanceof EditConflictError
  const result = validation.data
  const missing = result ? findMissing(result) : []
  const error = validation.error ?? (result ? null : saveMutation.error)
  const errorLines = error instanceof ValidationError ? error.faults.map(describeFault) : [error?.message]
  return (
    <div className={classes.bar} data-idle={!changes.length || undefined}>
      <span className="quiet">{t('review.changes', { count: changes.length })}</span>
      <span className="row">
        <Button variant="default" disabled={!changes.length} onClick={discard}>
          {t('review.discard')}
        </Button>
        <Button disabled={!changes.length} loading={validation.isPending} onClick={() => validation.mutate()}>
          {t('review.open')}
        </Button>
      </span>
      {error && (
        <Alert color="red" role="alert" className={classes.wide} title={t('review.invalid')}>
          {errorLines.map((line) => (
            <p key={line}>{line}</p>
          ))}
        </Alert>
      )}
      <Modal
        opened={result !== undefined}
        onClose={close}
        size="xl"
        title={t('review.title')}
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        {result && (
          <div className="stack">
            <Changes changes={changes} active={active} />
            <MissingDirectories
              cluster={draft.cluster}
              missing={result.missingDirectories}
              onChange={() => validation.mutate()}
            />
            {missing.length > 0 && (
              <Alert color="red" role="alert" title={t('review.programsMissing')}>
                {missing.map(describeFault).map((line) => (
                  <p key={line}>{line}</p>
                ))}
              </Alert>
            )}
            {!!result.programs?.unchecked.length && (
              <p className="warn small">
                {t('review.programsUnchecked', { nodes: result.programs.unchecked.join(', ') })}
              </p>
            )}
            {result.agents.warnings.map(describeFault).map((line) => (
              <p key={line} className="warn small">
                {line}
              </p>
            ))}
            {result.agents.unchecked.length > 0 && (
              <p className="warn small">
                {t('ocf.unchecked', { nodes: result.agents.unchecked.join(', ') })}
              </p>
            )}
            {result.needsApproval && <p>{t('review.needsApproval')}</p>}
            {(missing.length > 0 || (result.needsApproval && result.programs)) && (
              <Checkbox
                label={t('review.ignorePrograms')}
                checked={ignoresPrograms}
                onChange={(event) => setIgnoresPrograms(event.currentTarget.checked)}
              />
            )}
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
                <Button onClick={discard}>{t('review.reload')}</Button>
              ) : (
                <Button
                  loading={saveMutation.isPending}
                  disabled={result.missingDirectories.length > 0 || (missing.length > 0 && !ignoresPrograms)}
                  onClick={() => saveMutation.mutate(result)}
                  data-autofocus
                >
                  {t(result.needsApproval ? 'review.request' : 'review.save')}
                </Button>
              )}
            </div>
          </div>
        )}
      </Modal>
    </div>
  )
}
