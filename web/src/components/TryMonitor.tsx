// One look of a monitor, before it is saved or after: what it sees on each node, and nothing follows from it.
import { Button } from '@mantine/core'
import Look from '@tabler/icons-react/icons/IconEye'
import { useMutation } from '@tanstack/react-query'
import { ask, Refused } from '../api/client'
import type { Manifest } from '../form/manifests'
import { Manifests } from '../generated/hasys/manager/v1/manager_pb'
import { Nodes } from '../generated/hasys/v1/api_pb'
import type { MonitorSpec } from '../generated/hasys/v1/monitors_pb'
import { useWords } from '../i18n/format'
import { Command } from './CodeBlock'
import { Health } from './Health'

interface TryMonitorProps {
  cluster: string
  group: string
  name: string
  /** Where it would look now. */
  nodes: readonly string[]
  /** As it would be; absent: as it is stored. */
  given?: Manifest
}

interface Seen {
  node: string
  trouble: string
  detail: string
  refused: boolean
}

class Denied extends Error {}

export function TryMonitor({ cluster, group, name, nodes, given }: TryMonitorProps) {
  const { t, said } = useWords()
  const trying = useMutation({
    mutationFn: async (): Promise<Seen[]> => {
      const spec = given && (await specOf(given))
      return Promise.all(nodes.map((node) => look(cluster, { node, group, name, spec })))
    },
  })
  return (
    <div>
      <Button
        size="compact-sm"
        variant="light"
        leftSection={<Look size={14} />}
        loading={trying.isPending}
        disabled={!nodes.length}
        aria-label={t('try.of', { name })}
        onClick={() => trying.mutate()}
      >
        {t(given ? 'try.first' : 'try.now')}
      </Button>
      <ul aria-live="polite" className="small">
        {trying.data?.map((one) => (
          <li key={one.node} style={{ marginTop: 4 }}>
            <Health condition={one.refused ? 'silent' : one.trouble ? 'failed' : 'well'}>
              {`${one.node}: ${one.trouble ? said(one.trouble) : t('try.well')}${one.detail ? ` (${one.detail})` : ''}`}
            </Health>
          </li>
        ))}
      </ul>
      {trying.error instanceof Denied ? (
        <Command about={t('try.denied')} text={trying.error.message} />
      ) : (
        trying.error && (
          <p className="warn small" role="alert">
            {said(trying.error.message)}
          </p>
        )
      )}
    </div>
  )
}

/** Raises `Error` with what is wrong with the form. */
async function specOf(given: Manifest): Promise<MonitorSpec | undefined> {
  const read = await ask(Manifests.method.read, { text: JSON.stringify(given), rules: true })
  const wrong = read.faults.map(({ fault }) => `${fault?.field}: ${fault?.message}`)
  if (wrong.length) throw new Error(wrong.join('\n'))
  const kind = read.objects[0]?.kind
  return kind?.case === 'monitor' ? kind.value.spec : undefined
}

interface Wanted {
  node: string
  group: string
  name: string
  spec?: MonitorSpec
}

/** A node that does not answer is one line of the answer. Raises `Denied` with the command for somebody who may. */
async function look(cluster: string, wanted: Wanted): Promise<Seen> {
  try {
    const seen = await ask(Nodes.method.tryMonitor, wanted, cluster)
    return { node: wanted.node, trouble: seen.trouble, detail: seen.detail, refused: false }
  } catch (error) {
    if (!(error instanceof Refused)) throw error
    const faults = error.refusal?.faults?.faults ?? []
    if (error.code === 'denied' || faults.some((one) => one.message.endsWith('an administrator writes it')))
      throw new Denied(wanted.spec ? 'hasys try -f FILE' : `hasys try ${wanted.name} -g ${wanted.group}`)
    const trouble = faults.map((one) => `${one.field}: ${one.message}`).join('; ') || error.message
    return { node: wanted.node, trouble, detail: '', refused: true }
  }
}
