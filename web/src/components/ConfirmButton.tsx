import { Alert, Button, Modal, TextInput } from '@mantine/core'
import { useMutation } from '@tanstack/react-query'
import { type ReactNode, useState } from 'react'
import { useWords } from '../i18n/format'

interface SureProps {
  /** What is done: on the button, and as the title of the question. */
  title: string
  /** The word to type as a yes. */
  typed: string
  act: () => Promise<unknown>
  /** What follows. */
  children: ReactNode
}

/** A button for what cannot be taken back. */
export function Sure({ title, typed, act, children }: SureProps) {
  const { t, said } = useWords()
  const [open, setOpen] = useState(false)
  const [word, setWord] = useState('')
  const run = useMutation({ mutationFn: act, onSuccess: () => setOpen(false) })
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
        closeButtonProps={{ 'aria-label': t('offer.close') }}
      >
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            run.mutate()
          }}
        >
          {children}
          <TextInput
            label={t('offer.type', { word: typed })}
            value={word}
            autoComplete="off"
            onChange={(event) => setWord(event.currentTarget.value)}
          />
          {run.error && (
            <Alert color="red" role="alert">
              {said(run.error.message)}
            </Alert>
          )}
          <div className="row" style={{ justifyContent: 'flex-end' }}>
            <Button variant="default" onClick={() => setOpen(false)}>
              {t('offer.no')}
            </Button>
            <Button type="submit" color="red" loading={run.isPending} disabled={word.trim() !== typed}>
              {title}
            </Button>
          </div>
        </form>
      </Modal>
    </>
  )
}
