import { Select, SimpleGrid, TextInput } from '@mantine/core'
import { useEffect, useState } from 'react'
import { useI18n } from '../../i18n/format'
import { getSeverityFilter, parseRange, SEVERITY_FILTERS, setSeverityFilter } from '../../state/eventHistory'
import { getManagerTime } from '../../state/liveStore'
import { formatLocalTime, parseLocalTime, useTimeZone } from '../../state/timeZone'

interface EventFiltersProps {
  query: string
  range: string
  onSearch: (query: string) => void
  onRange: (range: string) => void
}

/** Render the detailed search: the start, the end and the severity. Each field edits the search in the URL. */
export function EventFilters({ query, range, onSearch, onRange }: EventFiltersProps) {
  const { t } = useI18n()
  const zone = useTimeZone()
  // A preset moves with the clock, so the fields show only fixed times.
  const times = range.includes('..') ? parseRange(range, getManagerTime()) : {}
  const setTime = (field: 'from' | 'until', local: string) => {
    // While the year is being typed, the field reports years such as 0002.
    if (local && !/^2\d{3}-/.test(local)) return
    const changed = { ...times, [field]: local ? parseLocalTime(local, zone) : undefined }
    const { from, until } = changed
    onRange(
      from || until ? [from, until].map((time) => (time ? new Date(time).toISOString() : '')).join('..') : '',
    )
  }
  return (
    <SimpleGrid cols={{ base: 2, sm: 3 }} spacing="xs" w={{ base: '100%', sm: 600 }}>
      {(['from', 'until'] as const).map((field) => (
        <TimeInput
          key={field}
          label={t(`history.${field}`)}
          value={times[field] ? formatLocalTime(times[field], zone) : ''}
          onChange={(local) => setTime(field, local)}
        />
      ))}
      <Select
        size="xs"
        label={t('history.severity')}
        data={Object.keys(SEVERITY_FILTERS).map((value) => ({
          value,
          label: t(`history.severity_${value}`),
        }))}
        value={getSeverityFilter(query) ?? null}
        onChange={(value) => value && onSearch(setSeverityFilter(query, value))}
        allowDeselect={false}
      />
    </SimpleGrid>
  )
}

/** Render an input for a time. It keeps an incomplete entry until `value` changes. */
function TimeInput({
  label,
  value,
  onChange,
}: {
  label: string
  value: string
  onChange: (local: string) => void
}) {
  const [draft, setDraft] = useState(value)
  useEffect(() => setDraft(value), [value])
  return (
    <TextInput
      size="xs"
      type="datetime-local"
      max="2999-12-31T23:59"
      label={label}
      value={draft}
      onChange={(event) => {
        setDraft(event.currentTarget.value)
        onChange(event.currentTarget.value)
      }}
    />
  )
}
