import { SegmentedControl } from '@mantine/core'
import { keepPreviousData, useQuery } from '@tanstack/react-query'
import { useMemo } from 'react'
import { useLocation } from 'wouter'
import { ask } from '../../api/client'
import { type CourseResponse, Figures, type NodeCourse } from '../../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../../i18n/format'
import { marksOf, outagesOf, spanOf, staysOf } from '../../state/annotations'
import { milliseconds } from '../../state/availability'
import { useAddress } from '../../state/url'
import { useVisitor } from '../../state/visitor'
import { Chart, type Line } from '../Chart'
import { Panel } from '../Panel'
import { Happened } from './AnnotationTrack'
import classes from './MetricCharts.module.css'

const LAST: Record<string, number> = { '1h': 3600, '6h': 21_600, '24h': 86_400, '3d': 259_200 }
const RENEWED = 10_000
const COLOURS = ['--accent', '--quiet']

type Kind = Exclude<keyof NodeCourse, 'node' | '$typeName' | '$unknown'>
const CHARTS: { name: string; kinds: Kind[]; most?: number }[] = [
  { name: 'cpu', kinds: ['cpu'], most: 100 },
  { name: 'memory', kinds: ['memory'], most: 100 },
  { name: 'network', kinds: ['received', 'sent'] },
  { name: 'disk', kinds: ['read', 'written'] },
]

interface ChartsProps {
  cluster: string
  /** Its nodes, its moves and outages; or */
  group?: string
  /** this node alone, and the groups that came and went. */
  node?: string
  /** Where the group runs now. */
  active?: string
}

/** How busy nodes were, with all that happened meanwhile marked on it: a click on a mark leads to its events. */
export function Charts({ cluster, group = '', node = '', active = '' }: ChartsProps) {
  const { t } = useWords()
  const [range, setRange] = useAddress('charts')
  const last = LAST[range] ?? 3600
  const { data } = useQuery({
    queryKey: ['course', cluster, group, node, last],
    queryFn: () => ask(Figures.method.course, { cluster, group, node, last: { seconds: BigInt(last) } }),
    refetchInterval: RENEWED,
    placeholderData: keepPreviousData,
  })
  return (
    <Panel
      title={t('charts.title')}
      aside={
        <SegmentedControl
          aria-label={t('charts.range')}
          size="xs"
          value={LAST[range] ? range : '1h'}
          onChange={(value) => setRange(value === '1h' ? '' : value)}
          data={Object.keys(LAST).map((value) => ({ value, label: t(`charts.last_${value}`) }))}
        />
      }
    >
      {data && <Drawn course={data} cluster={cluster} group={group} node={node} active={active} />}
    </Panel>
  )
}

function Drawn({ course, cluster, group, node, active }: Required<ChartsProps> & { course: CourseResponse }) {
  const { t, percent, bytes, language } = useWords()
  const [, go] = useLocation()
  const timeZone = useVisitor().preferences?.timeZone || undefined
  const { span, times, outages, marks, stays } = useMemo(() => {
    const span = spanOf(course)
    const [first, step] = [milliseconds(course.from), milliseconds(course.step)]
    return {
      span,
      times: course.nodes[0]?.cpu.map((_, index) => (first + (index + 0.5) * step) / 1000) ?? [],
      outages: outagesOf(course),
      marks: marksOf(course, cluster, group || node),
      stays: group ? staysOf(course, active) : [],
    }
  }, [course, cluster, group, node, active])
  if (!course.nodes.some((one) => one.cpu.some((value) => !Number.isNaN(value))))
    return <p className="quiet small">{t('charts.nothing')}</p>
  return (
    <>
      <Happened span={span} marks={marks} outages={outages} stays={stays} />
      <div className={classes.charts}>
        {CHARTS.map(({ name, kinds, most }) => (
          <div key={name}>
            <h3>{t(`charts.${name}`)}</h3>
            <Chart
              label={t(`charts.${name}`)}
              {...{ span, times, marks, outages, go, most, language, timeZone }}
              lines={linesOf(course, kinds, (kind) => t(`charts.${kind}`))}
              write={most ? percent : (value) => `${bytes(value)}/s`}
            />
          </div>
        ))}
      </div>
    </>
  )
}

/** One for each node; where a chart has two kinds, the second one is dashed. */
function linesOf(course: CourseResponse, kinds: Kind[], called: (kind: Kind) => string): Line[] {
  const known = (values: number[]) => values.map((value) => (Number.isNaN(value) ? null : value))
  return course.nodes.flatMap((one, index) =>
    kinds.map((kind, place) => ({
      label:
        [course.nodes.length > 1 && one.node, kinds.length > 1 && called(kind)].filter(Boolean).join(' ') ||
        one.node,
      values: known(one[kind]),
      colour: COLOURS[index % COLOURS.length] ?? '--accent',
      dashed: place > 0,
    })),
  )
}
