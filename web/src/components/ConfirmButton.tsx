import { Alert, Button, Modal, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { type ReactNode, useState } from 'react'
import { useI18n } from '../i18n/format'

interface ConfirmButtonProps {
  /** The name of the action, used as the button label and the dialog title. */
  title: string
  /** The text that the user must type to confirm. */
  confirmationText: string
  onConfirm: () => Promise<unknown>
  /** A description of the consequences. */
  children: ReactNode
}

/** Render a button for an irreversible action, with a confirmation dialog. */
export function ConfirmButton({ title, confirmationText, onConfirm, children }: ConfirmButtonProps) {
  const { t } = useI18n()
  const [open, setOpen] = useState(false)
  const [input, setInput] = useState('')
  const mutation = useMutation({ mutationFn: onConfirm, onSuccess: () => setOpen(false) })
  return (
    <>
      <Button variant="default" c="var(--bad)" onClick={() => setOpen(true)}>
        {title}
      </Button>
      <Modal
        opened={open}
        onClose={() => setOpen(false)}
        title={title}
        size="lg"
        closeButtonProps={{ 'aria-label': t('action.close') }}
      >
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            mutation.mutate()
          }}
        >
          {children}
          <TextInput
            label={t('action.type', { word: confirmationText })}
            value={input}
            autoComplete="off"
            onChange={(event) => setInput(event.currentTarget.value)}
          />
          {mutation.error && (
            <Alert color="red" role="alert">
              {mutation.error.message}
            </Alert>
          )}
          <div className="row" style={{ justifyContent: 'flex-end' }}>
            <Button variant="default" onClick={() => setOpen(false)}>
              {t('action.no')}
            </Button>
            <Button
              type="submit"
              color="red"
              loading={mutation.isPending}
              disabled={input.trim() !== confirmationText}
            >
              {title}
            </Button>
          </div>
        </form>
      </Modal>
    </>
  )
}
