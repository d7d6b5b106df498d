import { Button, Modal } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import { lazy, Suspense } from 'react'
import { useI18n } from '../i18n/format'

const AddClusterForm = lazy(() => import('./AddClusterForm'))

/** Render the button and the dialog that add a cluster. */
export function AddCluster() {
  const { t } = useI18n()
  const [open, { open: openDialog, close }] = useDisclosure()
  return (
    <>
      <Button leftSection={<IconPlus size={18} />} onClick={openDialog}>
        {t('clusters.add')}
      </Button>
      <Modal
        opened={open}
        onClose={close}
        title={t('clusters.add')}
        size="lg"
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        <Suspense>
          <AddClusterForm onAdded={close} />
        </Suspense>
      </Modal>
    </>
  )
}
