// Somebody has seen what is wrong and takes care of it: who, when, and a word about it.
import { Button, Popover, TextInput } from '@mantine/core'
import Seen from '@tabler/icons-react/icons/IconUserCheck'
import { useMutation, useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../api/client'
import { type Acknowledgement, Acknowledgements } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'

interface AcknowledgeProps {
  cluster: string
  /** Its name there; empty: the newest event that tells of trouble of the group. */
  event?: string
  group?: string
  by?: Acknowledgement
  may: boolean
}

export function Acknowledge({ cluster, event = '', group = '', by, may }: AcknowledgeProps) {
  const { t, said, time, fullTime } = useWords()
  const queries = useQueryClient()
  const [open, setOpen] = useState(false)
  const [word, setWord] = useState('')
  const saving = useMutation({
    mutationFn: (back: boolean) => {
      const about = { cluster, event: by?.event || event, group, word }
      return ask(back ? Acknowledgements.method.delete : Acknowledgements.method.put, about)
    },
    onSuccess: () => {
      setOpen(false)
      setWord('')
      return queries.invalidateQueries({ queryKey: ['past'] })
    },
  })
  if (!by?.person && !may) return null
  return (
    <Popover opened={open} onChange={setOpen} position="bottom-start" width={300} withArrow trapFocus>
      <Popover.Target>
        <Button
          size="compact-xs"
          variant={by?.person ? 'light' : 'default'}
          leftSection={<Seen size={14} />}
          onClick={() => setOpen(!open)}
          title={by?.person ? fullTime(by.time) : undefined}
        >
          {by?.person
            ? t(by.word ? 'acknowledge.byWord' : 'acknowledge.by', { name: by.person, word: by.word })
            : t('acknowledge.do')}
        </Button>
      </Popover.Target>
      <Popover.Dropdown>
        {by?.person ? (
          <div className="stack">
            <p className="small">
              {t('acknowledge.since', { name: by.person, time: time(by.time) })}
              {by.word && ` ${by.word}`}
            </p>
            {may && (
              <Button
                size="xs"
                variant="default"
                loading={saving.isPending}
                onClick={() => saving.mutate(true)}
              >
                {t('acknowledge.back')}
              </Button>
            )}
          </div>
        ) : (
          <form
            className="stack"
            onSubmit={(submitted) => {
              submitted.preventDefault()
              saving.mutate(false)
            }}
          >
            <TextInput
              label={t('acknowledge.word')}
              description={t('acknowledge.hint')}
              maxLength={200}
              value={word}
              onChange={(typed) => setWord(typed.currentTarget.value)}
              autoComplete="off"
            />
            <Button type="submit" size="xs" loading={saving.isPending}>
              {t('acknowledge.do')}
            </Button>
          </form>
        )}
        {saving.error && (
          <p className="warn small" role="alert">
            {said(saving.error.message)}
          </p>
        )}
      </Popover.Dropdown>
    </Popover>
  )
}
