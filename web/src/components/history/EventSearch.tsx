import reasons from 'virtual:reasons'
import { Autocomplete, CloseButton } from '@mantine/core'
import { useDebouncedCallback } from '@mantine/hooks'
import Magnifier from '@tabler/icons-react/icons/IconSearch'
import { useEffect, useMemo, useState } from 'react'
import { useWords } from '../../i18n/format'
import { lastWord } from '../../state/eventHistory'
import { usePicture } from '../../state/liveStore'

const FIELDS = ['reason', 'group', 'node', 'cluster', 'grade', 'person']
const GRADES = ['Critical', 'Warning', 'Normal']
const MOST = 12

interface Suggestion {
  /** What the line has at its end then. */
  word: string
  hint: string
}

/** Words and `field:value`, with what may come next. */
export function SearchLine({ line, search }: { line: string; search: (line: string) => void }) {
  const { t } = useWords()
  const [draft, setDraft] = useState(line)
  const later = useDebouncedCallback(search, 300)
  // A click on a value changes the line from outside; what is being typed is not pulled away.
  useEffect(() => setDraft((now) => (now.trim() === line.trim() ? now : line)), [line])
  const [before, word] = lastWord(draft)
  const found = useSuggestions(word)
  const hints = new Map(found.map((one) => [before + one.word, one]))
  const change = (text: string) => {
    setDraft(text)
    later(text.trim())
  }
  return (
    <Autocomplete
      value={draft}
      onChange={change}
      data={[...hints.keys()]}
      filter={({ options }) => options}
      renderOption={({ option }) => {
        const one = hints.get(option.value)
        return (
          <span className="row" style={{ width: '100%' }}>
            <b>{one?.word}</b>
            <span className="quiet small one-line">{one?.hint}</span>
          </span>
        )
      }}
      placeholder={t('past.searchHint')}
      aria-label={t('past.search')}
      leftSection={<Magnifier size={18} aria-hidden />}
      rightSection={
        draft && <CloseButton size="sm" aria-label={t('past.clear')} onClick={() => change('')} />
      }
      maxDropdownHeight={360}
      size="md"
    />
  )
}

function useSuggestions(word: string): Suggestion[] {
  const { t, said } = useWords()
  const picture = usePicture()
  const all = useMemo(() => {
    const clusters = [...picture.clusters.values()]
    const names = (field: string, values: string[], hint: string) =>
      [...new Set(values)].sort().map((value) => ({ word: `${field}:${value}`, hint }))
    return [
      ...names(
        'group',
        clusters.flatMap((one) => [...one.groups.keys()]),
        t('word.group'),
      ),
      ...names(
        'node',
        clusters.flatMap((one) => [...one.nodes.keys()]),
        t('word.node'),
      ),
      ...names(
        'cluster',
        clusters.map((one) => one.id),
        t('word.cluster'),
      ),
      ...GRADES.map((grade) => ({ word: `grade:${grade}`, hint: t(`event.${grade}`) })),
      ...reasons.map(([reason, text]) => ({
        word: `reason:${reason}`,
        hint: said(text).replace(/\{\w+\}/g, '…'),
      })),
    ]
  }, [picture, t, said])
  return useMemo(() => {
    const wanted = word.replace(/^-/, '').toLowerCase()
    if (!wanted) return FIELDS.map((field) => ({ word: `${field}:`, hint: t(`past.by_${field}`) }))
    return all
      .filter((one) => `${one.word} ${one.hint}`.toLowerCase().includes(wanted) && one.word !== word)
      .slice(0, MOST)
      .map((one) => (word.startsWith('-') ? { ...one, word: `-${one.word}` } : one))
  }, [all, word, t])
}
