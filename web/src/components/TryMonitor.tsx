// Runs a monitor once, before or after it is saved, and shows the result on each node. The result triggers no
// action.
import { Button } from '@mantine/core'
import IconEye from '@tabler/icons-react/icons/IconEye'
import { useMutation } from '@tanstack/react-query'
import { ApiError, rpc } from '../api/client'
import type { Manifest } from '../form/manifests'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { Nodes } from '../generated/hasys/v1/api_pb'
import type { MonitorSpec } from '../generated/hasys/v1/monitors_pb'
import { useI18n } from '../i18n/format'
import { useTasks } from '../state/tasks'
import { Health } from './Health'

interface TryMonitorProps {
  cluster: string
  group: string
  name: string
  /** The nodes on which the monitor would currently run. */
  nodes: readonly string[]
  /** The unsaved manifest. If it is absent, the stored monitor is used. */
  manifest?: Manifest
}

interface CheckResult {
  node: string
  error: string
  detail: string
  refused: boolean
}

class PermissionDeniedError extends Error {}

export function TryMonitor({ cluster, group, name, nodes, manifest }: TryMonitorProps) {
  const { t } = useI18n()
  const tasks = useTasks(cluster)
  const mutation = useMutation({
    mutationFn: async (): Promise<CheckResult[]> => {
      const spec = manifest && (await parseMonitorSpec(manifest))
      try {
        return await Promise.all(nodes.map((node) => runCheck(cluster, { node, group, name, spec })))
      } catch (error) {
        if (!(error instanceof PermissionDeniedError)) throw error
      }
      const monitor = manifest ? ['-f', '-'] : [name, `--group=${group}`]
      const title = t('monitorTest.task', { name })
      await tasks.run({
        node: nodes[0] ?? '',
        title,
        arguments: ['doctor', 'monitor', ...monitor],
        input: manifest && JSON.stringify(manifest),
      })
      return [] // The task's dialog shows the result.
    },
  })
  return (
    <div>
      <Button
        size="compact-sm"
        variant="light"
        leftSection={<IconEye size={14} />}
        loading={mutation.isPending}
        disabled={!nodes.length}
        aria-label={t('monitorTest.of', { name })}
        onClick={() => mutation.mutate()}
      >
        {t(manifest ? 'monitorTest.first' : 'monitorTest.now')}
      </Button>
      <ul aria-live="polite" className="small">
        {mutation.data?.map((result) => (
          <li key={result.node} style={{ marginTop: 4 }}>
            <Health condition={result.refused ? 'silent' : result.error ? 'failed' : 'well'}>
              {`${result.node}: ${result.error || t('monitorTest.passed')}${result.detail ? ` (${result.detail})` : ''}`}
            </Health>
          </li>
        ))}
      </ul>
      {mutation.error && (
        <p className="warn small" role="alert">
          {mutation.error.message}
        </p>
      )}
    </div>
  )
}

/** Parse the manifest into a monitor spec. Throw `Error` with the validation errors if it is invalid. */
async function parseMonitorSpec(manifest: Manifest): Promise<MonitorSpec | undefined> {
  const parsed = await rpc(Manifests.method.read, { text: JSON.stringify(manifest), rules: true })
  const faults = parsed.faults.map(({ fault }) => `${fault?.field}: ${fault?.message}`)
  if (faults.length) throw new Error(faults.join('\n'))
  const kind = parsed.objects[0]?.kind
  return kind?.case === 'monitor' ? kind.value.spec : undefined
}

interface CheckRequest {
  node: string
  group: string
  name: string
  spec?: MonitorSpec
}

/**
 * Run the check on one node. An unreachable node yields a result, not an exception. If the user lacks
 * permission, throw `PermissionDeniedError`.
 */
async function runCheck(cluster: string, request: CheckRequest): Promise<CheckResult> {
  try {
    const response = await rpc(Nodes.method.tryMonitor, request, cluster)
    return { node: request.node, error: response.trouble, detail: response.detail, refused: false }
  } catch (error) {
    if (!(error instanceof ApiError)) throw error
    const faults = error.refusal?.faults?.faults ?? []
    if (error.code === 'denied' || faults.some((fault) => fault.code === 'AdministratorOnly'))
      throw new PermissionDeniedError()
    const errorMessage = faults.map((fault) => `${fault.field}: ${fault.message}`).join('; ') || error.message
    return { node: request.node, error: errorMessage, detail: '', refused: true }
  }
}
