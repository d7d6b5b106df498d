import { Alert, Button, Modal, Textarea } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import IconPlus from '@tabler/icons-react/icons/IconPlus'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../api/client'
import { Clusters } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import { ShellCommand } from './ShellCommand'

/** Add a cluster. The user runs one command on a node and pastes its output here. */
export function AddCluster() {
  const { t } = useI18n()
  const [open, { open: openDialog, close }] = useDisclosure()
  const [token, setToken] = useState('')
  const addMutation = useMutation({
    mutationFn: () => rpc(Clusters.method.add, { token: token.trim() }),
    onSuccess: () => {
      setToken('')
      close()
    },
  })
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
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            addMutation.mutate()
          }}
        >
          <div>
            <p>{t('clusters.runCommand')}</p>
            <ShellCommand text="hasys manager invite" />
          </div>
          <Textarea
            label={t('clusters.paste')}
            value={token}
            onChange={(event) => setToken(event.currentTarget.value)}
            minRows={3}
            autosize
            autoComplete="off"
            spellCheck={false}
          />
          {addMutation.error && (
            <Alert color="red" role="alert">
              {addMutation.error.message}
            </Alert>
          )}
          <Button
            type="submit"
            loading={addMutation.isPending}
            disabled={!token.trim()}
            style={{ alignSelf: 'flex-end' }}
          >
            {t('clusters.add')}
          </Button>
        </form>
      </Modal>
    </>
  )
}
