import { Button, Checkbox, Fieldset, Loader, NativeSelect, TextInput } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import { hasEntries, useUnsavedEdits } from '../../form/unsavedEdits'
import { Nodes } from '../../generated/hasys/v1/api_pb'
import { useI18n } from '../../i18n/format'
import { usePermissions } from '../../state/permissions'
import { isNodeRunning } from '../../state/servers'
import type { Cluster } from '../../state/snapshot'
import { pickTaskNode, readTaskOutput, useTasks } from '../../state/tasks'
import { useUrlParam } from '../../state/url'
import { Failure } from '../servers/parts'
import {
  type Field,
  isShown,
  listAssignments,
  mergeValues,
  parseListing,
  SECTIONS,
  type Values,
} from './nodeFields'

/** Render the settings of node.yaml, for one node or for all. */
export function NodeSettings({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const [selected, select] = useUrlParam('node')
  const node = cluster.nodes.has(selected) ? selected : ''
  return (
    <Panel title={t('settings.tab_nodes')}>
      <div className="stack">
        <NativeSelect
          label={t('nodeSettings.target')}
          value={node}
          data={[{ value: '', label: t('nodeSettings.all') }, ...[...cluster.nodes.keys()].sort()]}
          onChange={(event) => select(event.currentTarget.value)}
        />
        <NodeForm key={node} cluster={cluster} node={node} />
      </div>
    </Panel>
  )
}

/** The settings include commands that run as root, so only a task changes them. */
function NodeForm({ cluster, node }: { cluster: Cluster; node: string }) {
  const { t } = useI18n()
  const { operate, administer } = usePermissions(cluster.id)
  const tasks = useTasks(cluster.id)
  const [listed, setListed] = useState<Values>()
  const [edits, setEdits] = useUnsavedEdits<Values>(['node', cluster.id, node], {}, hasEntries)
  const target = node ? `node/${node}` : 'cluster'
  // A server can change its own settings even while its agent is down.
  const server = cluster.nodes.get(node)?.role === 'Voter' ? node : pickTaskNode(cluster)
  const inventory = useQuery({
    queryKey: ['nodeSettings', cluster.id, node],
    queryFn: async () => {
      const running = [...cluster.nodes.values()].filter(isNodeRunning).map(({ name }) => name)
      const results = await Promise.allSettled(
        (node ? [node] : running).map((name) => rpc(Nodes.method.inventory, { node: name }, cluster.id)),
      )
      return mergeValues(
        results.flatMap((each) => (each.status === 'fulfilled' ? [each.value.editableSettings] : [])),
      )
    },
    enabled: administer,
    gcTime: 0,
  })
  const stored = Object.keys(inventory.data ?? {}).length ? inventory.data : listed
  const load = useMutation({
    mutationFn: async () => {
      const title = t('nodeSettings.load')
      const task = await tasks.query({
        node: server,
        title,
        arguments: ['config', 'show', target, '-o', 'json'],
      })
      if (task.state === 'Succeeded')
        setListed(parseListing(await readTaskOutput(cluster.id, task), [...cluster.nodes.keys()]))
    },
  })
  const assignments = listAssignments(stored ?? {}, edits)
  const save = useMutation({
    mutationFn: async () => {
      const title = t('nodeSettings.saveTitle', { name: node || cluster.name })
      const task = await tasks.run({
        node: server,
        title,
        arguments: ['config', 'set', target, ...assignments, '--yes'],
      })
      if (administer) await inventory.refetch()
      if (task.state !== 'Succeeded') return
      setListed(undefined)
      setEdits({})
    },
  })
  if (!operate) return <p className="quiet">{t('nodeSettings.notAllowed')}</p>
  if (inventory.isLoading) return <Loader size="sm" />
  if (!stored)
    return (
      <>
        <p className="quiet small">{t('nodeSettings.loadHint')}</p>
        <div className="row">
          <Button variant="default" loading={load.isPending} onClick={() => load.mutate()}>
            {t('nodeSettings.load')}
          </Button>
        </div>
        <Failure text={load.error?.message} />
      </>
    )
  const values = { ...stored, ...edits }
  return (
    <>
      {Object.entries(SECTIONS).map(([section, fields]) => {
        const shown = fields.filter((field) => isShown(field, values))
        return (
          shown.length > 0 && (
            <Fieldset key={section} legend={t(`nodeSettings.section_${section}`)} disabled={save.isPending}>
              <div className="stack">
                {shown.map((field) => (
                  <Input
                    key={field.key}
                    field={field}
                    value={values[field.key] ?? null}
                    onChange={(value) => setEdits({ ...edits, [field.key]: value })}
                  />
                ))}
              </div>
            </Fieldset>
          )
        )
      })}
      <div className="row wrap">
        <Button disabled={!assignments.length} loading={save.isPending} onClick={() => save.mutate()}>
          {t('nodeSettings.save')}
        </Button>
        <span className="quiet small">{t('nodeSettings.saveHint')}</span>
      </div>
      <Failure text={save.error?.message} />
    </>
  )
}

function Input({
  field,
  value,
  onChange,
}: {
  field: Field
  value: string | null
  onChange: (value: string) => void
}) {
  const { t } = useI18n()
  const name = field.key.replaceAll('.', '_')
  const texts = {
    label: t(`nodeSettings.field_${name}`),
    description: field.hasHint && t(`nodeSettings.hint_${name}`),
  }
  const differs = value === null ? t('nodeSettings.differs') : ''
  if (field.isSwitch)
    return (
      <Checkbox
        {...texts}
        checked={value === 'true'}
        indeterminate={value === null}
        onChange={(event) => onChange(String(event.currentTarget.checked))}
      />
    )
  if (!field.options)
    return (
      <TextInput
        {...texts}
        value={value ?? ''}
        placeholder={differs}
        onChange={(event) => onChange(event.currentTarget.value)}
      />
    )
  const options = field.options.map((option) => ({
    value: option,
    label: t(`nodeSettings.option_${option}`),
  }))
  return (
    <NativeSelect
      {...texts}
      value={value ?? ''}
      data={differs ? [{ value: '', label: differs }, ...options] : options}
      onChange={(event) => onChange(event.currentTarget.value)}
    />
  )
}
