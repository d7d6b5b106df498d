import { ActionIcon, Alert, Button, Drawer, Menu } from '@mantine/core'
import { useMediaQuery } from '@mantine/hooks'
import IconArrowBackUp from '@tabler/icons-react/icons/IconArrowBackUp'
import IconArrowForwardUp from '@tabler/icons-react/icons/IconArrowForwardUp'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import { Background, Controls, MarkerType, ReactFlow, useReactFlow } from '@xyflow/react'
import '@xyflow/react/dist/style.css'
import { ReactFlowProvider } from '@xyflow/react'
import { useEffect, useMemo, useState } from 'react'
import { Link } from 'wouter'
import { NotFound } from '../components/NotFound'
import { PageHeader } from '../components/PageHeader'
import { type Draft, useDraft } from '../form/draft'
import { removeStep, replaceStep, withAfter, wouldCreateCycle } from '../form/effects'
import { createInitialValue } from '../form/Fields'
import type { Faults } from '../form/faults'
import { createManifest, findUnusedName, getManifestKey, type Manifest } from '../form/manifests'
import { getEligibleNodes } from '../form/nodes'
import { ObjectForm } from '../form/ObjectForm'
import { Review } from '../form/Review'
import { SPECS, STEP_KINDS } from '../form/schema'
import { useInventories } from '../form/suggestions'
import { useI18n } from '../i18n/format'
import { findCriticalPath } from '../state/criticalPath'
import { displayName } from '../state/displayName'
import { useCluster } from '../state/liveStore'
import { usePermissions } from '../state/permissions'
import { groupPath, groupSettingsPath } from '../state/url'
import { Arrow, type ArrowEdge } from './flow/Arrow'
import { CriticalPathSummary, useStartDurations } from './flow/CriticalPathSummary'
import classes from './flow/Flow.module.css'
import { HEIGHT, useFlowLayout, WIDTH } from './flow/layout'
import { getKindIcon, Step, type StepNode } from './flow/Step'

const CONTROL_LABELS = {
  'controls.ariaLabel': 'layout.zoom',
  'controls.zoomIn.ariaLabel': 'layout.zoomIn',
  'controls.zoomOut.ariaLabel': 'layout.zoomOut',
  'controls.fitView.ariaLabel': 'layout.zoomToFit',
}
const NODE_TYPES = { step: Step }
const EDGE_TYPES = { arrow: Arrow }
/** The default name of a new step of each kind. */
const DEFAULT_NAMES: Record<string, string> = {
  VirtualIP: 'ip',
  SharedDisk: 'disk',
  ReplicatedVolume: 'volume',
  ReplicatedDirectory: 'data',
  ConfigFile: 'settings',
  Share: 'share',
  LoadBalancer: 'balancer',
  DnsName: 'name',
  NetbiosName: 'netbios',
  ScheduledJobs: 'jobs',
  PostgreSQL: 'postgresql',
  Pooler: 'pooler',
  Database: 'database',
  Application: 'app',
  SystemdUnit: 'service',
  OcfResource: 'ocf',
  Command: 'command',
  Delay: 'wait',
}

/** Render a graphical editor for the steps of a group and their start order. */
export default function FlowEditor({ cluster: id, group: name }: { cluster: string; group: string }) {
  const { t } = useI18n()
  const cluster = useCluster(id)
  const permissions = usePermissions(id, name)
  const draft = useDraft(id, name)
  const [faults, setFaults] = useState<Faults>(new Map())
  const [editedName, setEditedName] = useState<string>()
  const members = getEligibleNodes(cluster)
  const inventories = useInventories(id, members)
  const view = cluster?.groups.get(name)?.view
  const startDurations = useStartDurations(id, name)
  const timedSteps = getSteps(draft).map((step) => ({
    name: step.metadata.name,
    after: (step.spec.after ?? []) as string[],
    duration: startDurations.get(step.metadata.name),
    isDelay: step.kind === 'Delay',
  }))
  const edited = getSteps(draft).find((step) => step.metadata.name === editedName)
  if (!cluster || draft.original?.length === 0) return <NotFound name={name} />
  const addStep = (kind: string) => {
    const spec = SPECS.get(kind)
    const newStep = createManifest(
      kind,
      findUnusedName(`${name}-${DEFAULT_NAMES[kind] ?? 'step'}`, draft.items),
      spec ? createInitialValue(spec) : {},
      name,
    )
    draft.set([...draft.items, newStep])
    setEditedName(newStep.metadata.name)
  }
  const updateStep = (next: Manifest) => {
    if (!edited) return
    draft.set(replaceStep(edited, next, draft.items))
    setEditedName(next.metadata.name)
  }
  return (
    <div className="stack">
      <PageHeader
        cluster={cluster}
        title={t('flow.title', { name: displayName(name, cluster.groups.get(name)?.labels) })}
        actions={
          <div className="row wrap">
            <ActionIcon
              variant="default"
              size={36}
              disabled={!draft.undo}
              onClick={draft.undo}
              aria-label={t('flow.undo')}
            >
              <IconArrowBackUp size={18} />
            </ActionIcon>
            <ActionIcon
              variant="default"
              size={36}
              disabled={!draft.redo}
              onClick={draft.redo}
              aria-label={t('flow.redo')}
            >
              <IconArrowForwardUp size={18} />
            </ActionIcon>
            <Menu position="bottom-end">
              <Menu.Target>
                <Button leftSection={<IconPlus size={18} />}>{t('flow.add')}</Button>
              </Menu.Target>
              <Menu.Dropdown>
                {STEP_KINDS.map((kind) => {
                  const Icon = getKindIcon(kind)
                  return (
                    <Menu.Item key={kind} leftSection={<Icon size={18} />} onClick={() => addStep(kind)}>
                      {t(`kind.${kind}`, { defaultValue: kind })}
                    </Menu.Item>
                  )
                })}
              </Menu.Dropdown>
            </Menu>
            <Button component={Link} href={groupSettingsPath(id, name)} variant="default">
              {t('settings.open')}
            </Button>
            <Button component={Link} href={groupPath(id, name)} variant="default">
              {t('settings.back')}
            </Button>
          </div>
        }
      />
      <p className="quiet small">{t('flow.hint')}</p>
      <CriticalPathSummary steps={timedSteps} />
      {draft.error && <Alert color="red">{draft.error}</Alert>}
      <ReactFlowProvider>
        <Canvas
          draft={draft}
          faults={faults}
          states={new Map(view?.resources.map((resource) => [resource.name, resource.state]))}
          startDurations={startDurations}
          criticalPath={findCriticalPath(timedSteps).path}
          onOpen={setEditedName}
        />
      </ReactFlowProvider>
      <Review draft={draft} active={view?.active ?? ''} onFaults={setFaults} />
      <Drawer
        opened={edited !== undefined}
        onClose={() => setEditedName(undefined)}
        position="right"
        size="lg"
        title={
          edited && `${t(`kind.${edited.kind}`, { defaultValue: edited.kind })}: ${edited.metadata.name}`
        }
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        {edited && (
          <div className={`stack ${classes.body}`}>
            <ObjectForm
              {...{ draft, faults, members, inventories }}
              manifest={edited}
              onChange={updateStep}
              canEditCommands={permissions.administer}
            />
            <div className="row apart">
              <Button
                color="red"
                variant="subtle"
                onClick={() => {
                  draft.set(removeStep(edited.metadata.name, draft.items))
                  setEditedName(undefined)
                }}
              >
                {t('settings.remove')}
              </Button>
              <Button onClick={() => setEditedName(undefined)}>{t('flow.done')}</Button>
            </div>
          </div>
        )}
      </Drawer>
    </div>
  )
}

const getSteps = (draft: Draft) =>
  draft.items.filter((item) => item.kind !== 'Group' && item.kind !== 'Monitor')

interface CanvasProps {
  draft: Draft
  faults: Faults
  states: ReadonlyMap<string, string>
  /** The start duration of each step. */
  startDurations: ReadonlyMap<string, number>
  /** The steps that determine how long a start takes. */
  criticalPath: readonly string[]
  onOpen: (name: string) => void
}

function Canvas({ draft, faults, states, startDurations, criticalPath, onOpen }: CanvasProps) {
  const { t } = useI18n()
  const vertical = useMediaQuery('(max-width: 899px)') ?? false
  const steps = getSteps(draft)
  const layout = useFlowLayout(steps, vertical)
  const [selectedEdge, setSelectedEdge] = useState('') // The Delete key removes this edge.
  const flow = useReactFlow()
  // biome-ignore lint/correctness/useExhaustiveDependencies: the view must be fitted after each new layout
  useEffect(() => {
    const timer = setTimeout(() => flow.fitView({ maxZoom: 1.1, padding: 0.15, duration: 200 }), 50)
    return () => clearTimeout(timer)
  }, [layout])
  const changed = new Set(draft.changes.map(({ before, after }) => (after ?? before)?.metadata.name))
  const nodes = steps
    .filter((step) => layout.steps.has(step.metadata.name))
    .map((step): StepNode => {
      const { name } = step.metadata
      return {
        id: name,
        type: 'step',
        position: layout.steps.get(name) ?? { x: 0, y: 0 },
        // React Flow hides a new node object until it has measured it, and every render creates new objects.
        measured: { width: WIDTH, height: HEIGHT },
        draggable: false,
        deletable: false,
        data: {
          name: displayName(name, step.metadata.labels),
          kind: step.kind,
          state: states.get(name) ?? '',
          startDuration: startDurations.get(name),
          changed: changed.has(name),
          invalid: faults.has(getManifestKey(step)),
          vertical,
        },
      }
    })
  const controlLabels = useMemo(
    () => Object.fromEntries(Object.entries(CONTROL_LABELS).map(([name, key]) => [name, t(key)])),
    [t],
  )
  const edges = steps.flatMap((step) =>
    ((step.spec.after ?? []) as string[]).map((dependency): ArrowEdge => {
      const id = `${dependency} ${step.metadata.name}`
      const pathIndex = criticalPath.indexOf(step.metadata.name)
      const isCritical = pathIndex > 0 && criticalPath[pathIndex - 1] === dependency
      return {
        id,
        type: 'arrow',
        ariaLabel: t('summary.after', { name: step.metadata.name, names: dependency }),
        selected: id === selectedEdge,
        source: dependency,
        target: step.metadata.name,
        data: { points: layout.arrows.get(id) ?? [] },
        className: isCritical ? classes.longest : undefined,
        markerEnd: { type: MarkerType.ArrowClosed, color: isCritical ? 'var(--accent)' : undefined },
      }
    }),
  )
  const updateDependencies = (name: string, update: (after: string[]) => string[]) => {
    const step = steps.find((candidate) => candidate.metadata.name === name)
    if (step) draft.put(withAfter(step, update(step.spec.after ?? [])))
  }
  return (
    <section className={classes.canvas} aria-label={t('flow.diagram')}>
      <ReactFlow
        nodes={nodes}
        edges={edges}
        nodeTypes={NODE_TYPES}
        edgeTypes={EDGE_TYPES}
        isValidConnection={({ source, target }) => !wouldCreateCycle(source, target, draft.items)}
        onConnect={({ source, target }) =>
          updateDependencies(target, (after) => [...new Set([...after, source])])
        }
        onEdgesChange={(edgeChanges) => {
          for (const edgeChange of edgeChanges)
            if (edgeChange.type === 'select') setSelectedEdge(edgeChange.selected ? edgeChange.id : '')
        }}
        onEdgesDelete={(deleted) => {
          for (const { source, target } of deleted)
            updateDependencies(target, (after) => after.filter((dependency) => dependency !== source))
        }}
        onNodeClick={(_, node) => onOpen(node.id)}
        deleteKeyCode={['Delete', 'Backspace']}
        nodesFocusable={false}
        ariaLabelConfig={controlLabels}
        minZoom={0.3}
        fitView
      >
        <Background />
        <Controls showInteractive={false} />
      </ReactFlow>
    </section>
  )
}
