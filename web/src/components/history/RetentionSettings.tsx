import { Button, NumberInput, Popover } from '@mantine/core'
import { useMutation, useQuery, useQueryClient } from '@tanstack/react-query'
import { useState } from 'react'
import { ask } from '../../api/client'
import { Past } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { useVisitor } from '../../state/visitor'

/** For how long events are kept, and what that costs. Administrators may change it. */
export function Kept() {
  const { t, said, bytes, number, fullTime } = useWords()
  const { administrator } = useVisitor()
  const queries = useQueryClient()
  const { data } = useQuery({ queryKey: ['past', 'kept'], queryFn: () => ask(Past.method.kept, {}) })
  const [days, setDays] = useState<number | string>('')
  const keep = useMutation({
    mutationFn: () => ask(Past.method.keep, { days: Number(days) }),
    onSuccess: (now) => queries.setQueryData(['past', 'kept'], now),
  })
  if (!data) return null
  const lasted = data.since ? Math.max(1, (Date.now() / 1000 - Number(data.since.seconds)) / 86_400) : 1
  const wanted = Number(days || data.days)
  const cost = (Number(data.bytes) / lasted) * wanted
  return (
    <Popover position="bottom-end" width={300} withArrow>
      <Popover.Target>
        <Button variant="subtle" color="gray">
          {t('past.kept', { count: data.days })}
        </Button>
      </Popover.Target>
      <Popover.Dropdown>
        <form
          className="stack"
          onSubmit={(event) => {
            event.preventDefault()
            keep.mutate()
          }}
        >
          <p className="small">
            {t('past.has', {
              number: number(Number(data.events)),
              size: bytes(Number(data.bytes)),
              since: fullTime(data.since),
            })}
          </p>
          {administrator && (
            <>
              <NumberInput
                label={t('past.days')}
                min={1}
                max={3650}
                value={days || data.days}
                onChange={setDays}
                error={keep.error && said(keep.error.message)}
              />
              <p className="quiet small">{t('past.cost', { count: wanted, size: bytes(cost) })}</p>
              <Button type="submit" loading={keep.isPending} disabled={wanted === data.days}>
                {t('past.keep')}
              </Button>
            </>
          )}
        </form>
      </Popover.Dropdown>
    </Popover>
  )
}
