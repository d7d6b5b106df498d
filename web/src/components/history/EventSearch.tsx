import eventTemplates from 'virtual:reasons'
import { Autocomplete, CloseButton } from '@mantine/core'
import { useDebouncedCallback } from '@mantine/hooks'
import IconSearch from '@tabler/icons-react/icons/IconSearch'
import { useEffect, useMemo, useState } from 'react'
import { useI18n } from '../../i18n/format'
import { translateEventTemplate } from '../../i18n/labels'
import { displayName } from '../../state/displayName'
import { splitLastTerm } from '../../state/eventHistory'
import { useSnapshot } from '../../state/liveStore'

const FIELDS = ['reason', 'group', 'node', 'cluster', 'severity', 'user']
const SEVERITIES = ['Critical', 'Warning', 'Normal']
const MAX_SUGGESTIONS = 12

interface Suggestion {
  /** The term that replaces the last term of the query. */
  term: string
  hint: string
}

/** Render a search box for words and `field:value` terms, with autocompletion. */
export function EventSearch({ query, onSearch }: { query: string; onSearch: (query: string) => void }) {
  const { t } = useI18n()
  const [draft, setDraft] = useState(query)
  const debouncedSearch = useDebouncedCallback(onSearch, 300)
  // A click on a value changes the query from outside. Text that the user is typing must not be replaced.
  useEffect(() => setDraft((current) => (current.trim() === query.trim() ? current : query)), [query])
  const [before, term] = splitLastTerm(draft)
  const suggestions = useSearchSuggestions(term)
  const hints = new Map(suggestions.map((suggestion) => [before + suggestion.term, suggestion]))
  const handleChange = (text: string) => {
    setDraft(text)
    debouncedSearch(text.trim())
  }
  return (
    <Autocomplete
      value={draft}
      onChange={handleChange}
      data={[...hints.keys()]}
      filter={({ options }) => options}
      renderOption={({ option }) => {
        const suggestion = hints.get(option.value)
        return (
          <span className="row" style={{ width: '100%' }}>
            <b>{suggestion?.term}</b>
            <span className="quiet small one-line">{suggestion?.hint}</span>
          </span>
        )
      }}
      placeholder={t('history.searchHint')}
      aria-label={t('history.search')}
      leftSection={<IconSearch size={18} aria-hidden />}
      rightSection={
        draft && <CloseButton size="sm" aria-label={t('history.clear')} onClick={() => handleChange('')} />
      }
      maxDropdownHeight={360}
      size="md"
    />
  )
}

function useSearchSuggestions(term: string): Suggestion[] {
  const { t, language } = useI18n()
  const snapshot = useSnapshot()
  const candidates = useMemo(() => {
    const clusters = [...snapshot.clusters.values()]
    const toSuggestions = (field: string, values: string[], hint: string) =>
      [...new Set(values)].sort().map((value) => ({ term: `${field}:${value}`, hint }))
    return [
      ...[...new Map(clusters.flatMap((cluster) => [...cluster.groups]))].map(([name, { labels }]) => ({
        term: `group:${name}`,
        hint: displayName(t('common.group'), labels), // The hint is searched too.
      })),
      ...toSuggestions(
        'node',
        clusters.flatMap((cluster) => [...cluster.nodes.keys()]),
        t('common.node'),
      ),
      ...toSuggestions(
        'cluster',
        clusters.map((cluster) => cluster.id),
        t('common.cluster'),
      ),
      ...SEVERITIES.map((severity) => ({ term: `severity:${severity}`, hint: t(`event.${severity}`) })),
      ...eventTemplates.map(([reason, text, term]) => ({
        term: `reason:${term}`,
        hint: translateEventTemplate(reason, text, language).replace(/\{[^{}]+\}/g, '…'),
      })),
    ]
  }, [snapshot, t, language])
  return useMemo(() => {
    const needle = term.replace(/^-/, '').toLowerCase()
    if (!needle) return FIELDS.map((field) => ({ term: `${field}:`, hint: t(`history.by_${field}`) }))
    return candidates
      .filter(
        (suggestion) =>
          `${suggestion.term} ${suggestion.hint}`.toLowerCase().includes(needle) && suggestion.term !== term,
      )
      .slice(0, MAX_SUGGESTIONS)
      .map((suggestion) =>
        term.startsWith('-') ? { ...suggestion, term: `-${suggestion.term}` } : suggestion,
      )
  }, [candidates, term, t])
}
