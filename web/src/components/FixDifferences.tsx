import { Modal } from '@mantine/core'
import { useI18n } from '../i18n/format'
import { ProposalSteps } from '../pages/new/ProposalSteps'
import type { Cluster } from '../state/snapshot'
import { pickTaskNode } from '../state/tasks'

interface FixDifferencesProps {
  cluster: Cluster
  group: string
  active: string
  onClose: () => void
}

/** Render the dialog that previews and runs `hasys doctor diff --fix`. */
export default function FixDifferences({ cluster, group, active, onClose }: FixDifferencesProps) {
  const { t } = useI18n()
  const title = t('differences.fixTitle', { group })
  return (
    <Modal
      opened
      onClose={onClose}
      title={title}
      size="xl"
      closeOnClickOutside={false}
      closeButtonProps={{ 'aria-label': t('action.close') }}
    >
      <div className="stack">
        <p>{t('differences.fixIntro', { node: active })}</p>
        <p className="warn">{t('differences.fixDirection', { node: active })}</p>
        <ProposalSteps
          cluster={cluster}
          formKey={active}
          isComplete
          needsPreview
          buildTask={async () => ({
            node: pickTaskNode(cluster),
            title,
            arguments: ['doctor', 'diff', group, '--fix'],
          })}
          action={t('differences.fixApply')}
          explainNoWork={({ effects }) => !effects?.length && t('differences.nothingToFix')}
          onDone={onClose}
        />
      </div>
    </Modal>
  )
}
