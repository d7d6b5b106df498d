import { SegmentedControl } from '@mantine/core'
import { keepPreviousData, useQuery } from '@tanstack/react-query'
import { useMemo } from 'react'
import { useLocation } from 'wouter'
import { rpc } from '../../api/client'
import { type CourseResponse, Figures, type NodeCourse } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { getChartSpan, getMarkers, getOutages, getPlacements } from '../../state/annotations'
import { toMilliseconds } from '../../state/availability'
import { useUrlParam } from '../../state/url'
import { useVisitor } from '../../state/visitor'
import { Chart, type ChartSeries, getSeriesColor } from '../Chart'
import { Panel } from '../Panel'
import { AnnotationTrack } from './AnnotationTrack'
import classes from './MetricCharts.module.css'

const RANGE_SECONDS: Record<string, number> = { '1h': 3600, '6h': 21_600, '24h': 86_400, '3d': 259_200 }
const REFETCH_INTERVAL_MS = 10_000

type Metric = Exclude<keyof NodeCourse, 'node' | '$typeName' | '$unknown'>
const CHARTS: { name: string; metrics: Metric[]; max?: number }[] = [
  { name: 'cpu', metrics: ['cpu'], max: 100 },
  { name: 'memory', metrics: ['memory'], max: 100 },
  { name: 'network', metrics: ['received', 'sent'] },
  { name: 'disk', metrics: ['read', 'written'] },
]

interface MetricChartsProps {
  cluster: string
  /** Chart the nodes, moves and outages of this group. Set either `group` or `node`. */
  group?: string
  /** Chart only this node, with the groups that moved to or from it. */
  node?: string
  /** The node on which the group currently runs. */
  active?: string
}

/** Chart the load of nodes, annotated with moves and outages. A click on a marker opens its events. */
export function MetricCharts({ cluster, group = '', node = '', active = '' }: MetricChartsProps) {
  const { t } = useI18n()
  const [range, setRange] = useUrlParam('charts')
  const seconds = RANGE_SECONDS[range] ?? 3600
  const { data } = useQuery({
    queryKey: ['course', cluster, group, node, seconds],
    queryFn: () => rpc(Figures.method.course, { cluster, group, node, last: { seconds: BigInt(seconds) } }),
    refetchInterval: REFETCH_INTERVAL_MS,
    placeholderData: keepPreviousData,
  })
  return (
    <Panel
      title={t('charts.title')}
      aside={
        <SegmentedControl
          aria-label={t('charts.range')}
          size="xs"
          value={RANGE_SECONDS[range] ? range : '1h'}
          onChange={(value) => setRange(value === '1h' ? '' : value)}
          data={Object.keys(RANGE_SECONDS).map((value) => ({ value, label: t(`charts.last_${value}`) }))}
        />
      }
    >
      {data && <ChartGrid history={data} cluster={cluster} group={group} node={node} active={active} />}
    </Panel>
  )
}

function ChartGrid({
  history,
  cluster,
  group,
  node,
  active,
}: Required<MetricChartsProps> & { history: CourseResponse }) {
  const { t, percent, bytes, language } = useI18n()
  const [, navigate] = useLocation()
  const timeZone = useVisitor().preferences?.timeZone || undefined
  const { span, times, outages, markers, placements } = useMemo(() => {
    const span = getChartSpan(history)
    const [first, step] = [toMilliseconds(history.from), toMilliseconds(history.step)]
    return {
      span,
      times: history.nodes[0]?.cpu.map((_, index) => (first + (index + 0.5) * step) / 1000) ?? [],
      outages: getOutages(history),
      markers: getMarkers(history, cluster, group || node),
      placements: group ? getPlacements(history, active) : [],
    }
  }, [history, cluster, group, node, active])
  if (!history.nodes.some((series) => series.cpu.some((value) => !Number.isNaN(value))))
    return <p className="quiet small">{t('charts.noData')}</p>
  return (
    <div className={classes.charts}>
      <AnnotationTrack
        {...{ span, markers, outages, placements }}
        nodes={history.nodes.map(({ node }) => node)}
      />
      {CHARTS.map(({ name, metrics, max }) => (
        <div key={name}>
          <h3>{t(`charts.${name}`)}</h3>
          <Chart
            label={t(`charts.${name}`)}
            {...{ span, times, markers, outages, onNavigate: navigate, max, language, timeZone }}
            lines={buildSeries(history, metrics, (metric) => t(`charts.${metric}`))}
            formatValue={max ? percent : (value) => `${bytes(value)}/s`}
          />
        </div>
      ))}
    </div>
  )
}

/** Build one series for each node and metric. If a chart has two metrics, the second is dashed. */
function buildSeries(
  history: CourseResponse,
  metrics: Metric[],
  getLabel: (metric: Metric) => string,
): ChartSeries[] {
  const replaceNaN = (values: number[]) => values.map((value) => (Number.isNaN(value) ? null : value))
  return history.nodes.flatMap((series, index) =>
    metrics.map((metric, position) => ({
      label:
        [history.nodes.length > 1 && series.node, metrics.length > 1 && getLabel(metric)]
          .filter(Boolean)
          .join(' ') || series.node,
      values: replaceNaN(series[metric]),
      color: getSeriesColor(index),
      dashed: position > 0,
    })),
  )
}
