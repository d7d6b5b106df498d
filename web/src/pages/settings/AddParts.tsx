import { Checkbox, Radio, Switch, TagsInput } from '@mantine/core'
import { useState } from 'react'
import { useLocation, useRouter } from 'wouter'
import { Panel } from '../../components/Panel'
import type { Draft } from '../../form/draft'
import fieldClasses from '../../form/Fields.module.css'
import type { Manifest } from '../../form/manifests'
import { useI18n } from '../../i18n/format'
import { displayName } from '../../state/displayName'
import type { Cluster } from '../../state/snapshot'
import { groupPath } from '../../state/url'
import { NO_PROOF_CHOICE, ProofFields, toProofOptions } from '../new/ProofFields'
import { ProposalSteps } from '../new/ProposalSteps'

/** Add units, jobs and paths to a group, ignore some, or merge other groups into it. The URL can name them. */
export function AddParts({ cluster, draft, group }: { cluster: Cluster; draft: Draft; group: Manifest }) {
  const { t } = useI18n()
  const [, navigate] = useLocation()
  // useSearch would decode a percent sign in a path twice.
  const router = useRouter()
  const given = new URLSearchParams(router.searchHook(router))
  const [parts, setParts] = useState({
    unit: given.getAll('unit'),
    path: given.getAll('path'),
    skip: given.getAll('skip'),
  })
  const [merged, setMerged] = useState<string[]>([])
  const [chosenNode, setChosenNode] = useState('')
  const [proof, setProof] = useState(NO_PROOF_CHOICE)
  const [isForced, setForced] = useState(false)
  const node = chosenNode || (cluster.groups.get(draft.group)?.view?.active ?? '')
  const others = [...cluster.groups].filter(
    ([name, { view }]) => name !== draft.group && view?.mode === 'Mirror',
  )
  const requested = [
    ...parts.unit,
    ...parts.path.map((path) => `--path=${path}`),
    ...parts.skip.map((name) => `--skip=${name}`),
    ...merged.map((name) => `--merge=${name}`),
  ]
  const taskArguments = [
    ...['protect', `--group=${draft.group}`, ...requested],
    ...toProofOptions(proof),
    ...(isForced ? ['--force'] : []),
  ]
  // A unit is a positional argument, so a link could otherwise pass an option as one.
  const hasOption = parts.unit.some((name) => name.startsWith('-'))
  return (
    <div className="stack">
      <Panel title={t('protect.addParts')}>
        <div className="stack">
          {(['unit', 'path', 'skip'] as const).map((field) => (
            <TagsInput
              key={field}
              label={t(`protect.part_${field}`)}
              description={t(`protect.partHint_${field}`)}
              value={parts[field]}
              onChange={(next) => setParts({ ...parts, [field]: next })}
              error={field === 'unit' && hasOption && t('protect.invalidUnit')}
              splitChars={[]}
              acceptValueOnBlur
            />
          ))}
          {others.length > 0 && (
            <Checkbox.Group
              label={t('protect.merge')}
              description={t('protect.mergeHint')}
              value={merged}
              onChange={setMerged}
            >
              <div className="row wrap">
                {others.map(([name, { labels }]) => (
                  <Checkbox key={name} mt={6} mr="sm" value={name} label={displayName(name, labels)} />
                ))}
              </div>
            </Checkbox.Group>
          )}
          <Radio.Group label={t('protect.partsNode')} value={node} onChange={setChosenNode}>
            <div className="row wrap">
              {group.spec.nodes.map(({ name }: { name: string }) => (
                <Radio key={name} mt={6} mr="sm" value={name} label={name} />
              ))}
            </div>
          </Radio.Group>
          <details className={fieldClasses.more}>
            <summary>{t('protect.adjust')}</summary>
            <div className={fieldClasses.fields}>
              <ProofFields choice={proof} onChange={setProof} />
              <Switch
                label={t('protect.force')}
                description={t('protect.forceHint')}
                checked={isForced}
                onChange={(event) => setForced(event.currentTarget.checked)}
              />
            </div>
          </details>
        </div>
      </Panel>
      {draft.changes.length > 0 && <p className="warn">{t('settings.moduleUnsaved')}</p>}
      <ProposalSteps
        cluster={cluster}
        formKey={JSON.stringify([taskArguments, node, draft.changes.length])}
        isComplete={!!node && requested.length > 0 && !hasOption && !draft.changes.length}
        buildTask={async () => ({
          node,
          title: t('protect.changeTask', { name: draft.group }),
          arguments: taskArguments,
        })}
        action={t('protect.change')}
        onDone={async () => {
          await draft.reset()
          navigate(groupPath(cluster.id, draft.group))
        }}
      />
    </div>
  )
}
