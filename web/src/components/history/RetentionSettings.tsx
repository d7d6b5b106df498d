import { Button, NumberInput, Popover } from '@mantine/core'
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'
import { rpc } from '../../api/client'
import { Past } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { useVisitor } from '../../state/visitor'

/** Show the retention period of events and the disk space it takes. Administrators can change the period. */
export function RetentionSettings() {
  const { t, bytes, number, fullTime } = useI18n()
  const { administrator } = useVisitor()
  const queryClient = useQueryClient()
  const { data } = useQuery({ queryKey: ['past', 'kept'], queryFn: () => rpc(Past.method.kept, {}) })
  const [days, setDays] = useState<number | string>('')
  const mutation = useMutation({
    mutationFn: () => rpc(Past.method.keep, { days: Number(days) }),
    onSuccess: (retention) => queryClient.setQueryData(['past', 'kept'], retention),
  })
  if (!data) return null
  const storedDays = data.since ? Math.max(1, (Date.now() / 1000 - Number(data.since.seconds)) / 86_400) : 1
  const desiredDays = Number(days || data.days)
  const estimatedBytes = (Number(data.bytes) / storedDays) * desiredDays
  return (
    <Popover position="bottom-end" width={300} withArrow>
      <Popover.Target>
        <Button variant="subtle" color="gray">
          {t('history.retention', { count: data.days })}
        </Button>
      </Popover.Target>
      <Popover.Dropdown>
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            mutation.mutate()
          }}
        >
          <p className="small">
            {t('history.usage', {
              number: number(Number(data.events)),
              size: bytes(Number(data.bytes)),
              since: fullTime(data.since),
            })}
          </p>
          {administrator && (
            <>
              <NumberInput
                label={t('history.days')}
                min={1}
                max={3650}
                value={days || data.days}
                onChange={setDays}
                error={mutation.error?.message}
              />
              <p className="quiet small">
                {t('history.cost', { count: desiredDays, size: bytes(estimatedBytes) })}
              </p>
              <Button type="submit" loading={mutation.isPending} disabled={desiredDays === data.days}>
                {t('history.changeRetention')}
              </Button>
            </>
          )}
        </form>
      </Popover.Dropdown>
    </Popover>
  )
}
