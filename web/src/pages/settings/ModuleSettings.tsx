import { Panel } from '../../components/Panel'
import type { Draft } from '../../form/draft'
import type { Manifest } from '../../form/manifests'
import { hasEntries, useUnsavedEdits } from '../../form/unsavedEdits'
import { useI18n } from '../../i18n/format'
import type { Cluster } from '../../state/snapshot'
import { pickTaskNode } from '../../state/tasks'
import {
  type Answers,
  GroupedQuestions,
  getActiveQuestions,
  toSetOptions,
  useModules,
  useModuleText,
} from '../new/ModuleQuestions'
import { ARCHIVE_FILE, ModuleUpload, useModuleUpload } from '../new/ModuleUpload'
import { ProposalSteps } from '../new/ProposalSteps'

/** The parameters that an upgrade cannot change. */
const FIXED_PARAMETERS = ['address', 'unit', 'folder', 'data', 'device', 'resource']

/** Change the parameters of the module from which a group was created, or upgrade the module. */
export function ModuleSettings({
  cluster,
  draft,
  group,
}: {
  cluster: Cluster
  draft: Draft
  group: Manifest
}) {
  const { t } = useI18n()
  const localize = useModuleText()
  const upload = useModuleUpload()
  const [changed, setChanged] = useUnsavedEdits<Answers>(['module', cluster.id, draft.group], {}, hasEntries)
  const { name, version, answers: stored = {} } = group.spec.module
  const builtin = useModules().find((candidate) => candidate.name === name)
  const module = upload.module ?? builtin
  const answers: Answers = { ...stored, ...changed }
  const active = cluster.groups.get(draft.group)?.view?.active ?? ''
  const taskArguments = [
    ...['module', 'upgrade', draft.group],
    ...(upload.module ? [`--from=${ARCHIVE_FILE}`, ...upload.options] : []),
    ...(module ? toSetOptions(module, stored, changed) : []),
  ]
  const isUpgrade = module !== undefined && module.version !== version
  return (
    <div className="stack">
      <Panel title={builtin ? localize(builtin.title) : name}>
        <div className="stack">
          <p>
            {t('settings.moduleVersion', { version })}{' '}
            {isUpgrade && <b>{t('settings.moduleAvailable', { version: module.version })}</b>}
          </p>
          <p className="quiet small">{t(module ? 'settings.moduleHint' : 'settings.moduleOwn')}</p>
          {!builtin && <ModuleUpload upload={upload} />}
          {module && (
            <GroupedQuestions
              questions={getActiveQuestions(module, answers).filter(
                (question) => !(FIXED_PARAMETERS.includes(question.name) && question.name in stored),
              )}
              answers={answers}
              onAnswer={(question, answer) => setChanged({ ...changed, [question]: answer })}
            />
          )}
        </div>
      </Panel>
      {draft.changes.length > 0 && <p className="warn">{t('settings.moduleUnsaved')}</p>}
      <ProposalSteps
        cluster={cluster}
        formKey={JSON.stringify([
          taskArguments,
          upload.reading.submittedAt,
          upload.isTrusted,
          draft.changes.length,
          group.spec.module,
        ])}
        isComplete={module !== undefined && !draft.changes.length && (!upload.module || upload.isTrusted)}
        buildTask={async () => ({
          node: active || pickTaskNode(cluster),
          title: t('settings.moduleTask', { name: draft.group }),
          arguments: taskArguments,
          files: upload.files,
        })}
        action={t(isUpgrade ? 'settings.moduleUpgrade' : 'settings.moduleApply')}
        active={active}
        onDone={async () => {
          await draft.reset()
          setChanged({})
        }}
      />
    </div>
  )
}
