import { Button, Checkbox } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { OperationProgress } from '../../components/OperationProgress'
import classes from '../../components/recovery/Recovery.module.css'
import { FormDialog, NodeChoice, useNodeChoice } from '../../components/recovery/TaskButton'
import { Operations, Resources } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { getDrillSpec } from '../../state/actions'
import { isSetUp } from '../../state/backups'
import { getRespondingNodes } from '../../state/recovery'
import { POLL_MS } from '../servers/hooks'
import { Failure } from '../servers/parts'
import { DAY, DurationSelect, HOUR } from './DurationSelect'
import type { PointDialogProps } from './RestoreDialog'
import { RestorePointFields, toPointOption } from './RestorePoint'

const DURATIONS = [0, HOUR / 2, 2 * HOUR, 8 * HOUR, DAY]

/** Start a backup or the present data in a sandbox. Like every drill, it is an operation and needs no approval. */
export function TestDialog({ cluster, view, backups, initial, onClose }: PointDialogProps) {
  const { t } = useI18n()
  const [point, setPoint] = useState(initial)
  const [isLive, setLive] = useState(!isSetUp(view))
  const [keep, setKeep] = useState(0)
  const nodes = getRespondingNodes(cluster).filter(
    (name) => name !== view.active && (name in view.nodes || name in view.hindered),
  )
  const [node, setNode] = useNodeChoice(nodes)
  const [requestId] = useState(() => crypto.randomUUID())
  const [afterEvent] = useState(cluster.events.at(-1)?.metadata?.name ?? '')
  const needsPoint = !isLive && backups.length > 0
  const source = needsPoint ? toPointOption(point) : ''
  const choices = [source, keep ? `--for=${keep}s` : ''].filter(Boolean)
  const isInspection = choices.length > 0
  // This is the spelling of `DrillOptions` in hasys/model/drill_options.py.
  const options = [
    ...(isInspection ? [`--limit=${HOUR}s`] : []),
    ...(isLive ? [] : ['--from-backup']),
    ...choices,
  ]
  const spec = { ...getDrillSpec(view.name, options), node, timeout: { seconds: BigInt(HOUR) } }
  // The status of a cluster includes the report of an inspection only while its sandbox is kept.
  const stored = useQuery({
    queryKey: ['inspection', cluster.id, view.name],
    queryFn: () => rpc(Resources.method.get, { key: { kind: 'Group', name: view.name } }, cluster.id),
    refetchInterval: POLL_MS,
    gcTime: 0,
  }).data?.kind
  const inspection = isInspection && stored?.case === 'group' ? stored.value.status?.sandbox : undefined
  const start = useMutation({
    mutationFn: () => rpc(Operations.method.create, { spec, requestId }, cluster.id),
  })
  return (
    <FormDialog title={t('data.testTitle', { group: view.name })} onClose={onClose}>
      {start.data ? (
        <OperationProgress
          {...{ cluster, afterEvent, onClose, inspection }}
          action={{ name: 'drill', targetGroup: view.name, spec }}
          operation={start.data.metadata?.name ?? ''}
        />
      ) : (
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            start.mutate()
          }}
        >
          <p>{t('data.testIntro')}</p>
          <div className="stack" style={needsPoint ? undefined : { display: 'none' }}>
            <RestorePointFields backups={backups} value={point} onChange={setPoint} />
          </div>
          <Checkbox
            label={t('data.testLive')}
            checked={isLive}
            disabled={!isSetUp(view)}
            onChange={(event) => setLive(event.currentTarget.checked)}
          />
          <DurationSelect
            label={t('data.keepRunning')}
            choices={DURATIONS}
            zeroLabel={t('data.onlyTest')}
            value={keep}
            onChange={setKeep}
          />
          {node && <NodeChoice label={t('tasks.node')} nodes={nodes} value={node} onChange={setNode} />}
          <Failure text={node ? start.error?.message : t('data.noTestNode')} />
          <div className={classes.buttons}>
            <Button variant="default" onClick={onClose}>
              {t('action.no')}
            </Button>
            <Button
              type="submit"
              loading={start.isPending}
              disabled={!node || (needsPoint && !source) || !stored}
            >
              {t('action.drill')}
            </Button>
          </div>
        </form>
      )}
    </FormDialog>
  )
}
