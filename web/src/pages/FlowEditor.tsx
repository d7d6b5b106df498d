import { ActionIcon, Alert, Button, Drawer, Menu } from '@mantine/core'
import { useMediaQuery } from '@mantine/hooks'
import Undo from '@tabler/icons-react/icons/IconArrowBackUp'
import Redo from '@tabler/icons-react/icons/IconArrowForwardUp'
import Add from '@tabler/icons-react/icons/IconPlus'
import { Background, Controls, MarkerType, ReactFlow, useReactFlow } from '@xyflow/react'
import '@xyflow/react/dist/style.css'
import { ReactFlowProvider } from '@xyflow/react'
import { useEffect, useState } from 'react'
import { Link } from 'wouter'
import { Missing } from '../components/NotFound'
import { Head } from '../components/PageHeader'
import { type Draft, useDraft } from '../form/draft'
import { closesCircle, renamed, withAfter, withoutStep } from '../form/effects'
import { begun } from '../form/Fields'
import { freeName, keyOf, type Manifest, manifest } from '../form/manifests'
import { ObjectForm } from '../form/ObjectForm'
import { type Faults, Review } from '../form/Review'
import { SPECS, STEPS } from '../form/schema'
import { useInventories } from '../form/suggestions'
import { useWords } from '../i18n/format'
import { longest } from '../state/criticalPath'
import { useCluster } from '../state/liveStore'
import { useRights } from '../state/permissions'
import { toGroup, toSettings } from '../state/url'
import { Arrow, type ArrowEdge } from './flow/Arrow'
import { Longest, useStartTimes } from './flow/CriticalPathSummary'
import classes from './flow/Flow.module.css'
import { usePlaces } from './flow/layout'
import { iconOf, Step, type StepNode } from './flow/Step'

const KINDS = { step: Step }
const ARROWS = { arrow: Arrow }
/** What a new step is called until somebody names it. */
const WORDS: Record<string, string> = {
  VirtualIP: 'ip',
  SharedDisk: 'disk',
  ReplicatedVolume: 'volume',
  ReplicatedDirectory: 'data',
  ConfigFile: 'settings',
  Share: 'share',
  LoadBalancer: 'balancer',
  DnsName: 'name',
  PostgreSQL: 'postgresql',
  Database: 'database',
  Application: 'app',
  SystemdUnit: 'service',
  Command: 'command',
  Delay: 'wait',
}

/** What a group runs, and in which order: drawn, and changed in the drawing. */
export default function FlowEditor({ cluster: id, group: name }: { cluster: string; group: string }) {
  const { t, said } = useWords()
  const cluster = useCluster(id)
  const rights = useRights(id, name)
  const draft = useDraft(id, name)
  const [faults, setFaults] = useState<Faults>(new Map())
  const [open, setOpen] = useState('')
  const members = [...(cluster?.nodes.values() ?? [])]
    .filter((one) => one.role !== 'Witness')
    .map((one) => one.name)
  const inventories = useInventories(id, members)
  const view = cluster?.groups.get(name)?.view
  const times = useStartTimes(id, name)
  const timed = stepsOf(draft).map((one) => ({
    name: one.metadata.name,
    after: (one.spec.after ?? []) as string[],
    took: times.get(one.metadata.name),
    waits: one.kind === 'Delay',
  }))
  const edited = stepsOf(draft).find((one) => one.metadata.name === open)
  if (!cluster || draft.before?.length === 0) return <Missing what={name} />
  const add = (kind: string) => {
    const spec = SPECS.get(kind)
    const fresh = manifest(
      kind,
      freeName(`${name}-${WORDS[kind] ?? 'step'}`, draft.items),
      spec ? begun(spec) : {},
      name,
    )
    draft.set([...draft.items, fresh])
    setOpen(fresh.metadata.name)
  }
  const put = (next: Manifest) => {
    if (!edited) return
    draft.set(renamed(edited, next, draft.items))
    setOpen(next.metadata.name)
  }
  return (
    <div className="stack">
      <Head
        cluster={cluster}
        title={t('flow.title', { name })}
        actions={
          <div className="row wrap">
            <ActionIcon
              variant="default"
              size={36}
              disabled={!draft.undo}
              onClick={draft.undo}
              aria-label={t('flow.undo')}
            >
              <Undo size={18} />
            </ActionIcon>
            <ActionIcon
              variant="default"
              size={36}
              disabled={!draft.redo}
              onClick={draft.redo}
              aria-label={t('flow.redo')}
            >
              <Redo size={18} />
            </ActionIcon>
            <Menu position="bottom-end">
              <Menu.Target>
                <Button leftSection={<Add size={18} />}>{t('flow.add')}</Button>
              </Menu.Target>
              <Menu.Dropdown>
                {STEPS.map((kind) => {
                  const Icon = iconOf(kind)
                  return (
                    <Menu.Item key={kind} leftSection={<Icon size={18} />} onClick={() => add(kind)}>
                      {t(`kind.${kind}`)}
                    </Menu.Item>
                  )
                })}
              </Menu.Dropdown>
            </Menu>
            <Button component={Link} href={toSettings(id, name)} variant="default">
              {t('settings.open')}
            </Button>
            <Button component={Link} href={toGroup(id, name)} variant="default">
              {t('settings.back')}
            </Button>
          </div>
        }
      />
      <p className="quiet small">{t('flow.hint')}</p>
      <Longest steps={timed} />
      {draft.trouble && <Alert color="red">{said(draft.trouble)}</Alert>}
      <ReactFlowProvider>
        <Canvas
          draft={draft}
          faults={faults}
          states={new Map(view?.resources.map((one) => [one.name, one.state]))}
          times={times}
          longest={longest(timed).path}
          open={setOpen}
        />
      </ReactFlowProvider>
      <Review draft={draft} active={view?.active ?? ''} show={setFaults} />
      <Drawer
        opened={edited !== undefined}
        onClose={() => setOpen('')}
        position="right"
        size="lg"
        title={edited && `${t(`kind.${edited.kind}`)}: ${edited.metadata.name}`}
        closeButtonProps={{ 'aria-label': t('offer.close') }}
      >
        {edited && (
          <div className={`stack ${classes.body}`}>
            <ObjectForm
              {...{ draft, faults, members, inventories }}
              one={edited}
              put={put}
              commands={rights.administrate}
            />
            <div className="row apart">
              <Button
                color="red"
                variant="subtle"
                onClick={() => {
                  draft.set(withoutStep(edited.metadata.name, draft.items))
                  setOpen('')
                }}
              >
                {t('settings.remove')}
              </Button>
              <Button onClick={() => setOpen('')}>{t('flow.done')}</Button>
            </div>
          </div>
        )}
      </Drawer>
    </div>
  )
}

const stepsOf = (draft: Draft) => draft.items.filter((one) => one.kind !== 'Group' && one.kind !== 'Monitor')

interface CanvasProps {
  draft: Draft
  faults: Faults
  states: ReadonlyMap<string, string>
  /** How long each step took to start. */
  times: ReadonlyMap<string, number>
  /** The steps for which a start waits longest. */
  longest: readonly string[]
  open: (name: string) => void
}

function Canvas({ draft, faults, states, times, longest, open }: CanvasProps) {
  const { t } = useWords()
  const down = useMediaQuery('(max-width: 899px)') ?? false
  const steps = stepsOf(draft)
  const places = usePlaces(steps, down)
  const [arrow, setArrow] = useState('') // the one that Delete takes away
  const flow = useReactFlow()
  // biome-ignore lint/correctness/useExhaustiveDependencies: everything is seen again after each arrangement
  useEffect(() => {
    const timer = setTimeout(() => flow.fitView({ maxZoom: 1.1, padding: 0.15, duration: 200 }), 50)
    return () => clearTimeout(timer)
  }, [places])
  const changed = new Set(draft.changes.map(({ before, after }) => (after ?? before)?.metadata.name))
  const nodes = steps
    .filter((one) => places.steps.has(one.metadata.name))
    .map((one): StepNode => {
      const { name } = one.metadata
      return {
        id: name,
        type: 'step',
        position: places.steps.get(name) ?? { x: 0, y: 0 },
        draggable: false,
        deletable: false,
        data: {
          name,
          kind: one.kind,
          state: states.get(name) ?? '',
          took: times.get(name),
          changed: changed.has(name),
          wrong: faults.has(keyOf(one)),
          down,
        },
      }
    })
  const edges = steps.flatMap((one) =>
    ((one.spec.after ?? []) as string[]).map((before): ArrowEdge => {
      const id = `${before} ${one.metadata.name}`
      const at = longest.indexOf(one.metadata.name)
      const long = at > 0 && longest[at - 1] === before
      return {
        id,
        type: 'arrow',
        selected: id === arrow,
        source: before,
        target: one.metadata.name,
        data: { points: places.arrows.get(id) ?? [] },
        className: long ? classes.longest : undefined,
        markerEnd: { type: MarkerType.ArrowClosed, color: long ? 'var(--accent)' : undefined },
      }
    }),
  )
  const change = (name: string, arrows: (after: string[]) => string[]) => {
    const step = steps.find((one) => one.metadata.name === name)
    if (step) draft.put(withAfter(step, arrows(step.spec.after ?? [])))
  }
  return (
    <section className={classes.canvas} aria-label={t('flow.picture')}>
      <ReactFlow
        nodes={nodes}
        edges={edges}
        nodeTypes={KINDS}
        edgeTypes={ARROWS}
        isValidConnection={({ source, target }) => !closesCircle(source, target, draft.items)}
        onConnect={({ source, target }) => change(target, (after) => [...new Set([...after, source])])}
        onEdgesChange={(news) => {
          for (const one of news) if (one.type === 'select') setArrow(one.selected ? one.id : '')
        }}
        onEdgesDelete={(gone) => {
          for (const { source, target } of gone)
            change(target, (after) => after.filter((one) => one !== source))
        }}
        onNodeClick={(_, node) => open(node.id)}
        deleteKeyCode={['Delete', 'Backspace']}
        nodesFocusable={false}
        minZoom={0.3}
        fitView
      >
        <Background />
        <Controls showInteractive={false} />
      </ReactFlow>
    </section>
  )
}
