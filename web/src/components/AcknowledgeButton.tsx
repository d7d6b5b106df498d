// The acknowledgement of a problem: which user is handling it, since when, and an optional note.
import { Button, Popover, TextInput } from '@mantine/core'
import IconUserCheck from '@tabler/icons-react/icons/IconUserCheck'
import { useMutation, useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../api/client'
import { type Acknowledgement, Acknowledgements } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'

interface AcknowledgeButtonProps {
  cluster: string
  /**
   * The name of the event in the cluster. If it is empty, the newest event that reports a problem of the
   * group is used.
   */
  event?: string
  group?: string
  acknowledgement?: Acknowledgement
  allowed: boolean
}

export function AcknowledgeButton({
  cluster,
  event = '',
  group = '',
  acknowledgement,
  allowed,
}: AcknowledgeButtonProps) {
  const { t, time, fullTime } = useI18n()
  const queryClient = useQueryClient()
  const [open, setOpen] = useState(false)
  const [note, setNote] = useState('')
  const mutation = useMutation({
    mutationFn: (withdraw: boolean) => {
      const request = { cluster, event: acknowledgement?.event || event, group, word: note }
      return rpc(withdraw ? Acknowledgements.method.delete : Acknowledgements.method.put, request)
    },
    onSuccess: () => {
      setOpen(false)
      setNote('')
      return queryClient.invalidateQueries({ queryKey: ['past'] })
    },
  })
  if (!acknowledgement?.person && !allowed) return null
  return (
    <Popover opened={open} onChange={setOpen} position="bottom-start" width={300} withArrow trapFocus>
      <Popover.Target>
        <Button
          size="compact-xs"
          variant={acknowledgement?.person ? 'light' : 'default'}
          leftSection={<IconUserCheck size={14} />}
          onClick={() => setOpen(!open)}
          title={acknowledgement?.person ? fullTime(acknowledgement.time) : undefined}
        >
          {acknowledgement?.person
            ? t(acknowledgement.word ? 'acknowledge.byWithNote' : 'acknowledge.by', {
                name: acknowledgement.person,
                word: acknowledgement.word,
              })
            : t('acknowledge.submit')}
        </Button>
      </Popover.Target>
      <Popover.Dropdown>
        {acknowledgement?.person ? (
          <div className="stack">
            <p className="small">
              {t('acknowledge.since', { name: acknowledgement.person, time: time(acknowledgement.time) })}
              {acknowledgement.word && ` ${acknowledgement.word}`}
            </p>
            {allowed && (
              <Button
                size="xs"
                variant="default"
                loading={mutation.isPending}
                onClick={() => mutation.mutate(true)}
              >
                {t('acknowledge.withdraw')}
              </Button>
            )}
          </div>
        ) : (
          <form
            className="stack"
            onSubmit={(submitEvent) => {
              submitEvent.preventDefault()
              mutation.mutate(false)
            }}
          >
            <TextInput
              label={t('acknowledge.note')}
              description={t('acknowledge.hint')}
              maxLength={200}
              value={note}
              onChange={(changeEvent) => setNote(changeEvent.currentTarget.value)}
              autoComplete="off"
            />
            <Button type="submit" size="xs" loading={mutation.isPending}>
              {t('acknowledge.submit')}
            </Button>
          </form>
        )}
        {mutation.error && (
          <p className="warn small" role="alert">
            {mutation.error.message}
          </p>
        )}
      </Popover.Dropdown>
    </Popover>
  )
}
