import { Alert, Button, Modal, Textarea } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import Plus from '@tabler/icons-react/icons/IconPlus'
import { useMutation } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../api/client'
import { Clusters } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { Typed } from './ShellCommand'

/** One command on a node, and what it prints pasted here. */
export function AddCluster() {
  const { t, said } = useWords()
  const [open, { open: begin, close }] = useDisclosure()
  const [token, setToken] = useState('')
  const add = useMutation({
    mutationFn: () => ask(Clusters.method.add, { token: token.trim() }),
    onSuccess: () => {
      setToken('')
      close()
    },
  })
  return (
    <>
      <Button leftSection={<Plus size={18} />} onClick={begin}>
        {t('clusters.add')}
      </Button>
      <Modal
        opened={open}
        onClose={close}
        title={t('clusters.add')}
        size="lg"
        closeButtonProps={{ 'aria-label': t('offer.close') }}
      >
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            add.mutate()
          }}
        >
          <div>
            <p>{t('clusters.type')}</p>
            <Typed text="hasys manager invite" />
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
          {add.error && (
            <Alert color="red" role="alert">
              {said(add.error.message)}
            </Alert>
          )}
          <Button
            type="submit"
            loading={add.isPending}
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
