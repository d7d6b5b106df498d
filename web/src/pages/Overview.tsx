import { TextInput, Title } from '@mantine/core'
import { useDebouncedCallback, useMediaQuery } from '@mantine/hooks'
import Magnifier from '@tabler/icons-react/icons/IconSearch'
import Person from '@tabler/icons-react/icons/IconUserCheck'
import { useMemo, useState } from 'react'
import { Link } from 'wouter'
import { AddCluster } from '../components/AddCluster'
import { BusinessGroups } from '../components/BusinessGroupSelect'
import { Counters } from '../components/Counters'
import { Health } from '../components/Health'
import { Load } from '../components/NodeLoad'
import { type Column, Table } from '../components/Table'
import type { Acknowledgement } from '../generated/hasys/manager/v1/manager_pb'
import { useReasons } from '../i18n/failoverText'
import { useWords } from '../i18n/format'
import { isIn } from '../state/businessGroups'
import { CONDITIONS, type Condition, type GroupRow, groupRows, survives } from '../state/health'
import { usePicture } from '../state/liveStore'
import { toGroup, toNode, useAddress } from '../state/url'
import { useVisitor } from '../state/visitor'

/** Is everything well, and would the next failure be survived? One line per group, worst first. */
export default function Overview() {
  const { t } = useWords()
  const picture = usePicture()
  const [state, setState] = useAddress('state')
  const [words, setWords] = useAddress('find')
  const [folder, setFolder] = useAddress('business')
  const all = useMemo(() => groupRows(picture), [picture])
  const rows = useMemo(() => all.filter((row) => isIn(row, folder)), [all, folder])
  const counts = useMemo(() => counted(rows), [rows])
  const shown = useMemo(() => rows.filter((row) => fits(row, state) && has(row, words)), [rows, state, words])
  const narrow = useMediaQuery('(max-width: 1199px)', false, { getInitialValueInEffect: false })
  const many = picture.clusters.size > 1
  const business = all.some((row) => row.business)
  const columns = useColumns(many, business, narrow)
  return (
    <div className="stack">
      <Headline counts={counts} begun={picture.time > 0} />
      <div className="row wrap apart">
        <Counters
          label={t('overview.filter')}
          all={rows.length}
          counts={[
            ...CONDITIONS.map((one) => ({
              key: one,
              count: counts[one],
              condition: one,
              text: t(`condition.${one}`),
            })),
            {
              key: 'cared',
              count: counts.cared,
              condition: 'stopped' as const,
              text: t('acknowledge.cared'),
            },
            { key: 'paused', count: counts.paused, condition: 'alone' as const, text: t('overview.paused') },
          ]}
          chosen={state}
          choose={setState}
        />
        <div className="row wrap">
          <BusinessGroups rows={all} chosen={folder} choose={setFolder} />
          <Find words={words} setWords={setWords} />
        </div>
      </div>
      <Table
        label={t('menu.overview')}
        rows={shown}
        columns={columns}
        keyOf={(row) => row.key}
        to={(row) => toGroup(row.cluster.id, row.name)}
        old={(row) => row.condition === 'silent'}
        height={narrow ? 52 : 40}
        empty={<Empty rows={all.length} />}
      />
    </div>
  )
}

/** What to do next where there is nothing to see. `rows`: groups that there are, whatever the filter. */
function Empty({ rows }: { rows: number }) {
  const { t } = useWords()
  const { administrator } = useVisitor()
  const picture = usePicture()
  if (rows) return t('overview.nothing')
  if (!picture.time) return t('frame.loading')
  if (picture.clusters.size) return t('overview.none')
  return (
    <div className="stack" style={{ alignItems: 'center' }}>
      {t(administrator ? 'overview.first' : 'clusters.none')}
      {administrator && <AddCluster />}
    </div>
  )
}

type Counts = Record<Condition | 'paused' | 'cared', number>

function counted(rows: GroupRow[]): Counts {
  const made = { ...Object.fromEntries(CONDITIONS.map((one) => [one, 0])), paused: 0, cared: 0 } as Counts
  for (const row of rows) {
    made[row.cared ? 'cared' : row.condition] += 1
    if (row.view.paused) made.paused += 1
  }
  return made
}

function fits(row: GroupRow, state: string): boolean {
  if (state === 'cared' || row.cared) return !state || (state === 'cared' && row.cared)
  return !state || row.condition === state || (state === 'paused' && row.view.paused)
}

function has(row: GroupRow, words: string): boolean {
  if (!words) return true
  const line = [row.name, row.cluster.name, row.business, row.view.active, ...row.news.addresses]
    .join(' ')
    .toLowerCase()
  return words
    .toLowerCase()
    .split(/\s+/)
    .every((word) => line.includes(word))
}

/** Sentences of the headline: the counters below it have the rest. */
const TOLD = 2

/** The answer to the one question, as a sentence. */
function Headline({ counts, begun }: { counts: Counts; begun: boolean }) {
  const { t } = useWords()
  const trouble = (['failed', 'alone', 'degraded', 'silent', 'moving'] as const).filter(
    (one) => counts[one] > 0,
  )
  const total = CONDITIONS.reduce((sum, one) => sum + counts[one], counts.cared)
  const text =
    !begun || !total
      ? t('menu.overview')
      : trouble.length
        ? trouble
            .slice(0, TOLD)
            .map((one) => t(`overview.${one}`, { count: counts[one] }))
            .join(' ')
        : counts.cared
          ? t('overview.cared', { count: counts.cared })
          : t('overview.well', { count: counts.well })
  return (
    <Title order={1} size="h3" aria-live="polite">
      {text}
    </Title>
  )
}

function Find({ words, setWords }: { words: string; setWords: (words: string) => void }) {
  const { t } = useWords()
  const [typed, setTyped] = useState(words)
  const later = useDebouncedCallback(setWords, 150)
  return (
    <TextInput
      type="search"
      leftSection={<Magnifier size={16} />}
      placeholder={t('overview.find')}
      aria-label={t('overview.find')}
      value={typed}
      onChange={(event) => {
        setTyped(event.currentTarget.value)
        later(event.currentTarget.value)
      }}
      w={{ base: '100%', xs: 260 }}
    />
  )
}

function useColumns(many: boolean, business: boolean, narrow: boolean): Column<GroupRow>[] {
  const { t, time } = useWords()
  const reasons = useReasons()
  return useMemo(() => {
    const places = (row: GroupRow) => [row.business, many && row.cluster.name].filter(Boolean).join(' · ')
    const columns: (Column<GroupRow> | false)[] = [
      {
        id: 'group',
        header: t('word.group'),
        width: narrow ? '28%' : '15%',
        value: (row) => row.name,
        cell: (row) => (
          <>
            <Link href={toGroup(row.cluster.id, row.name)} className="name">
              {row.name}
            </Link>
            <div className="quiet small narrow one-line">{places(row)}</div>
          </>
        ),
      },
      (many || business) && {
        id: 'place',
        header: t(business ? 'overview.businessCluster' : 'word.cluster'),
        width: 150,
        from: 1200,
        value: places,
        cell: (row) => <span className="quiet">{places(row)}</span>,
      },
      {
        id: 'state',
        header: t('word.state'),
        width: 150,
        value: (row) => CONDITIONS.indexOf(row.condition),
        cell: (row) => (
          <span className="row" style={{ gap: 4 }}>
            <Health condition={row.condition} />
            {row.cared && <Cared by={row.news.acknowledged} />}
          </span>
        ),
      },
      {
        id: 'node',
        header: t('overview.runsOn'),
        width: narrow ? 84 : 176,
        value: (row) => row.view.active,
        cell: (row) =>
          row.view.active ? (
            <>
              <Link href={toNode(row.cluster.id, row.view.active)}>{row.view.active}</Link>{' '}
              <span className="quiet small wide">
                {t('overview.since', { time: time(row.news.since ?? row.view.since) })}
              </span>
            </>
          ) : (
            <span className="quiet">{t('overview.nobody')}</span>
          ),
      },
      {
        id: 'next',
        header: t('overview.next'),
        from: 600,
        value: (row) => (survives(row.view) ? 0 : 1),
        cell: (row) => (
          <Next row={row} text={survives(row.view) ? reasons.survived(row.view) : reasons.why(row.view)} />
        ),
      },
      {
        id: 'address',
        header: t('word.address'),
        width: 110,
        from: 1200,
        value: (row) => row.news.addresses.join(' '),
        cell: (row) => row.news.addresses.join(', '),
      },
      {
        id: 'cpu',
        header: t('word.cpu'),
        width: 112,
        from: 1400,
        cell: (row) => row.view.active && <Load cluster={row.cluster.id} node={row.view.active} of="cpu" />,
      },
    ]
    return columns.filter((one) => one !== false)
  }, [many, business, narrow, t, time, reasons])
}

/** Who takes care of what is wrong. */
function Cared({ by }: { by?: Acknowledgement }) {
  const { t } = useWords()
  const text = t('acknowledge.by', { name: by?.person })
  return (
    <span title={by?.word ? `${text}: ${by.word}` : text}>
      <Person size={16} role="img" aria-label={text} />
    </span>
  )
}

/** Would the loss of its node be survived? */
function Next({ row, text }: { row: GroupRow; text: string }) {
  const { t } = useWords()
  if (row.condition === 'silent') return <span className="quiet">{t('overview.unknown')}</span>
  const calm = survives(row.view) || row.condition === 'stopped'
  return (
    <span title={text} className={calm ? undefined : 'warn'}>
      {text}
    </span>
  )
}
