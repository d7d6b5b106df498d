import { Alert, Button, FileButton, MultiSelect, Textarea } from '@mantine/core'
import { useMutation, useQuery } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { Panel } from '../../components/Panel'
import { createNewDraft } from '../../form/draft'
import { useFaultTexts } from '../../form/faults'
import type { Manifest } from '../../form/manifests'
import { NameFields, useGroupNames } from '../../form/NameFields'
import { withDisplayName } from '../../form/names'
import { getEligibleNodes } from '../../form/nodes'
import { Review } from '../../form/Review'
import { needsGroupName } from '../../form/wizard'
import { Manifests } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { CreatedGroups } from './CreatedGroups'

const MONOSPACE = { input: { fontFamily: 'var(--mantine-font-family-monospace)', fontSize: 13 } }
/** No larger file fits the manager's limit in any encoding, and a large text area would freeze the page. */
const MAX_FILE_BYTES = 1 << 20

/** Import another product's configuration, and show the resulting manifests and what remains to be filled in. */
export function ImportForm({ cluster }: { cluster: Cluster }) {
  const { t } = useI18n()
  const [text, setText] = useState('')
  const [isTooLarge, setTooLarge] = useState(false)
  const enter = (value: string, size = value.length) => {
    setTooLarge(size > MAX_FILE_BYTES)
    setText(size > MAX_FILE_BYTES ? '' : value)
  }
  const upload = async (file: File) => enter(await file.slice(0, MAX_FILE_BYTES).text(), file.size)
  const [nodes, setNodes] = useState(getEligibleNodes(cluster))
  const names = useGroupNames(cluster, 'ha-group')
  const { describeFault } = useFaultTexts()
  const [yaml, setYaml] = useState('')
  const [createdGroups, setCreatedGroups] = useState<string[]>([])
  const translation = useMutation({
    mutationFn: () => rpc(Manifests.method.translate, { text, nodes, group: names.name }),
    onSuccess: (response) => setYaml(response.manifest?.standardYaml ?? ''),
  })
  const parsed = useQuery({
    queryKey: ['manifest', yaml],
    queryFn: () => rpc(Manifests.method.read, { text: yaml }),
    enabled: yaml.trim() !== '',
    retry: false,
  })
  const imported: Manifest[] = parsed.data?.json ? JSON.parse(parsed.data.json) : []
  const items = imported.map((item) =>
    item.kind === 'Group' && item.metadata.name === names.name && names.displayName
      ? withDisplayName(item, names.displayName)
      : item,
  )
  const groups = items.filter((item) => item.kind === 'Group').map((item) => item.metadata.name)
  const [existing] = useState(cluster.groups) // The groups that this form creates are not conflicts.
  const taken = groups.filter((name) => existing.has(name))
  if (createdGroups.length) return <CreatedGroups cluster={cluster} groups={createdGroups} />
  return (
    <div className="stack">
      <Panel
        title={t('new.file')}
        aside={
          <FileButton onChange={(file) => file && upload(file)}>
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
            onChange={(event) => enter(event.currentTarget.value)}
            error={isTooLarge && t('new.fileTooLarge')}
            autosize
            minRows={6}
            maxRows={16}
            spellCheck={false}
            styles={MONOSPACE}
          />
          <MultiSelect
            label={t('new.nodes')}
            description={t('new.nodesHint')}
            data={getEligibleNodes(cluster)}
            value={nodes}
            onChange={setNodes}
          />
          {needsGroupName(text) && <NameFields names={names} />}
          {translation.error && <Alert color="red">{translation.error.message}</Alert>}
          <Button
            onClick={() => translation.mutate()}
            loading={translation.isPending}
            disabled={!text.trim() || !nodes.length}
          >
            {t('new.translate')}
          </Button>
        </div>
      </Panel>
      {translation.data && (
        <>
          <MessageList title={t('new.notImported')} lines={translation.data.left} />
          <MessageList title={t('new.notes')} lines={translation.data.notes} />
          <Panel title={t('new.result')}>
            <Textarea
              aria-label={t('new.result')}
              description={t('new.resultHint')}
              value={yaml}
              onChange={(event) => setYaml(event.currentTarget.value)}
              autosize
              minRows={8}
              maxRows={30}
              spellCheck={false}
              styles={MONOSPACE}
            />
            {parsed.error && <p className="warn">{parsed.error.message}</p>}
            {parsed.data?.faults.map(({ line, fault }) => (
              <p key={`${line} ${fault?.field}`} className="warn small">
                {t('new.line', { line })}: {fault && describeFault(fault)}
              </p>
            ))}
            {taken.length > 0 && <p className="warn">{t('new.takenNames', { names: taken.join(', ') })}</p>}
          </Panel>
          <Review
            draft={createNewDraft(cluster.id, taken.length ? [] : items)}
            active=""
            onFaults={() => {}}
            onSaved={() => setCreatedGroups(groups)}
          />
        </>
      )}
    </div>
  )
}

function MessageList({ title, lines }: { title: string; lines: readonly string[] }) {
  if (!lines.length) return null
  return (
    <Panel title={title}>
      <ul className="small">
        {lines.map((line) => (
          <li key={line}>{line}</li>
        ))}
      </ul>
    </Panel>
  )
}
