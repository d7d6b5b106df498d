import { Alert, Button, FileButton, MultiSelect, Textarea, TextInput } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../../api/client'
import { Panel } from '../../components/Panel'
import { freshDraft } from '../../form/draft'
import type { Manifest } from '../../form/manifests'
import { Review } from '../../form/Review'
import { productOf } from '../../form/wizard'
import { Manifests } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { Done } from './CreatedGroups'
import { runners } from './Wizard'

const MONOSPACE = { input: { fontFamily: 'var(--mantine-font-family-monospace)', fontSize: 13 } }

/** Settings of HA_SYS or keepalived, what they become, and what has to be filled in. */
export function Import({ cluster }: { cluster: Cluster }) {
  const { t, said } = useWords()
  const [text, setText] = useState('')
  const [nodes, setNodes] = useState(runners(cluster))
  const [group, setGroup] = useState('')
  const [made, setMade] = useState('')
  const [done, setDone] = useState<string[]>([])
  const product = productOf(text)
  const translating = useMutation({
    mutationFn: () => ask(Manifests.method.translate, { text, product, nodes, group }),
    onSuccess: (answer) => setMade(answer.manifest?.yaml ?? ''),
  })
  const read = useQuery({
    queryKey: ['manifest', made],
    queryFn: () => ask(Manifests.method.read, { text: made }),
    enabled: made.trim() !== '',
    retry: false,
  })
  const items: Manifest[] = read.data?.json ? JSON.parse(read.data.json) : []
  const groups = items.filter((one) => one.kind === 'Group').map((one) => one.metadata.name)
  const taken = groups.filter((one) => cluster.groups.has(one))
  if (done.length) return <Done cluster={cluster} groups={done} />
  return (
    <div className="stack">
      <Panel
        title={t('new.file')}
        aside={
          <FileButton onChange={(file) => file?.text().then(setText)}>
            {(props) => (
              <Button {...props} size="compact-sm" variant="light">
                {t('new.upload')}
              </Button>
            )}
          </FileButton>
        }
      >
        <div className="stack">
          <Textarea
            aria-label={t('new.file')}
            description={t('new.fileHint')}
            value={text}
            onChange={(event) => setText(event.currentTarget.value)}
            autosize
            minRows={6}
            maxRows={16}
            spellCheck={false}
            styles={MONOSPACE}
          />
          <MultiSelect
            label={t('new.nodes')}
            description={t('new.nodesHint')}
            data={runners(cluster)}
            value={nodes}
            onChange={setNodes}
          />
          {text && product === 'hasys-v5' && (
            <TextInput
              label={t('settings.name')}
              description={t('settings.nameHint')}
              placeholder="ha-group"
              value={group}
              onChange={(event) => setGroup(event.currentTarget.value.trim().toLowerCase())}
            />
          )}
          {translating.error && <Alert color="red">{said(translating.error.message)}</Alert>}
          <Button
            onClick={() => translating.mutate()}
            loading={translating.isPending}
            disabled={!text.trim() || !nodes.length}
          >
            {t('new.translate')}
          </Button>
        </div>
      </Panel>
      {translating.data && (
        <>
          <Lines title={t('new.left')} lines={translating.data.left} />
          <Lines title={t('new.notes')} lines={translating.data.notes} />
          <Panel title={t('new.becomes')}>
            <Textarea
              aria-label={t('new.becomes')}
              description={t('new.becomesHint')}
              value={made}
              onChange={(event) => setMade(event.currentTarget.value)}
              autosize
              minRows={8}
              maxRows={30}
              spellCheck={false}
              styles={MONOSPACE}
            />
            {read.error && <p className="warn">{said(read.error.message)}</p>}
            {read.data?.faults.map(({ line, fault }) => (
              <p key={`${line} ${fault?.field}`} className="warn small">
                {t('new.line', { line })}: {fault?.field} {said(fault?.message ?? '')}
              </p>
            ))}
            {taken.length > 0 && <p className="warn">{t('new.takenNames', { names: taken.join(', ') })}</p>}
          </Panel>
          <Review
            draft={freshDraft(cluster.id, taken.length ? [] : items)}
            active=""
            show={() => {}}
            saved={() => setDone(groups)}
          />
        </>
      )}
    </div>
  )
}

function Lines({ title, lines }: { title: string; lines: readonly string[] }) {
  const { said } = useWords()
  if (!lines.length) return null
  return (
    <Panel title={title}>
      <ul className="small">
        {lines.map((line) => (
          <li key={line}>{said(line)}</li>
        ))}
      </ul>
    </Panel>
  )
}
