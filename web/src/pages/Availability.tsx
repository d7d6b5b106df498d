import { ActionIcon, Button, Center, Loader, Title } from '@mantine/core'
import IconChevronLeft from '@tabler/icons-react/icons/IconChevronLeft'
import IconChevronRight from '@tabler/icons-react/icons/IconChevronRight'
import IconPrinter from '@tabler/icons-react/icons/IconPrinter'
import { useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { rpc } from '../api/client'
import { GroupName } from '../components/GroupName'
import { type GroupAvailability, type Interruption, Past } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import {
  addMonths,
  formatAvailability,
  formatPreciseDuration,
  getMonth,
  toMilliseconds,
} from '../state/availability'
import { useSnapshot } from '../state/liveStore'
import { parseLocalTime, useTimeZone } from '../state/timeZone'
import { eventsPath, groupPath, useUrlParam } from '../state/url'
import classes from './Availability.module.css'

/** The time before and after an interruption that contains the events explaining it. */
const EVENT_MARGIN_MS = 60_000

/** Render a printable report of each group's availability in a month, with every interruption. */
export default function Availability() {
  const { t, language, fullTime } = useI18n()
  const timeZone = useTimeZone()
  const currentMonth = getMonth(new Date(), timeZone)
  const [selected, setSelected] = useUrlParam('month')
  const month = selected || currentMonth
  const clusters = useSnapshot().clusters
  const { data, error, isPending } = useQuery({
    queryKey: ['past', 'availability', month, timeZone],
    queryFn: () => rpc(Past.method.availability, { month, timeZone }),
  })
  const monthFormat = new Intl.DateTimeFormat(language, { year: 'numeric', month: 'long', timeZone: 'UTC' })
  const getClusterName = (entry: GroupAvailability) => clusters.get(entry.cluster)?.name ?? entry.cluster
  const groups = [...(data?.groups ?? [])].sort(
    (a, b) => getClusterName(a).localeCompare(getClusterName(b)) || a.group.localeCompare(b.group),
  )
  const shiftMonth = (count: number) =>
    setSelected(addMonths(month, count) === currentMonth ? '' : addMonths(month, count))
  return (
    <div className="stack">
      <header className="row wrap apart">
        <Title order={1} size="h3">
          {t('menu.availability')}: {monthFormat.format(Date.parse(`${month}-01T00:00:00Z`) || 0)}
        </Title>
        <div className={`row ${classes.controls}`}>
          <ActionIcon
            variant="default"
            size={36}
            aria-label={t('availability.previousMonth')}
            onClick={() => shiftMonth(-1)}
          >
            <IconChevronLeft size={18} />
          </ActionIcon>
          <ActionIcon
            variant="default"
            size={36}
            aria-label={t('availability.nextMonth')}
            disabled={month >= currentMonth}
            onClick={() => shiftMonth(1)}
          >
            <IconChevronRight size={18} />
          </ActionIcon>
          <Button
            variant="default"
            leftSection={<IconPrinter size={16} aria-hidden />}
            onClick={() => print()}
          >
            {t('availability.print')}
          </Button>
        </div>
      </header>
      {error && (
        <p role="alert" className="warn">
          {error.message}
        </p>
      )}
      {data?.from && (
        <p className="quiet small">
          {t('availability.period', {
            from: fullTime(data.from),
            until: fullTime(data.until),
            zone: timeZone,
          })}
        </p>
      )}
      {groups.length > 0 && (
        <div className={classes.frame}>
          <table className={classes.table}>
            <thead>
              <tr>
                <th scope="col">{t('common.group')}</th>
                <th scope="col">{t('availability.percentage')}</th>
                <th scope="col">{t('availability.unplanned')}</th>
                <th scope="col">{t('availability.planned')}</th>
                <th scope="col">{t('availability.unknown')}</th>
              </tr>
            </thead>
            {groups.map((entry) => (
              <GroupRows
                key={`${entry.cluster}/${entry.group}`}
                availability={entry}
                month={month}
                from={toMilliseconds(data?.from)}
                until={toMilliseconds(data?.until)}
                cluster={clusters.size > 1 ? getClusterName(entry) : ''}
              />
            ))}
          </table>
        </div>
      )}
      {data && !groups.length && <Center className="quiet">{t('availability.none')}</Center>}
      {isPending && (
        <Center>
          <Loader role="img" aria-label={t('layout.loading')} />
        </Center>
      )}
      {groups.length > 0 && <p className="quiet small">{t('availability.method')}</p>}
    </div>
  )
}

interface GroupRowsProps {
  availability: GroupAvailability
  cluster: string
  month: string
  /** The part of the month for which there is data, in milliseconds. */
  from: number
  until: number
}

function GroupRows({ availability, cluster, month, from, until }: GroupRowsProps) {
  const { t, language, duration } = useI18n()
  const [observed, down, planned] = [availability.known, availability.down, availability.planned].map(
    toMilliseconds,
  ) as [number, number, number]
  const percentage = formatAvailability(observed, down, language)
  const unknown = until - from - observed
  return (
    <tbody>
      <tr className={classes.group}>
        <th scope="row">
          <Link href={groupPath(availability.cluster, availability.group)}>
            <GroupName cluster={availability.cluster} group={availability.group} />
          </Link>
          {cluster && <span className="quiet small"> {cluster}</span>}
        </th>
        <td data-health={down - planned > 0 ? 'alone' : 'well'}>
          <b>{percentage}</b>
        </td>
        <td>{down > planned ? formatPreciseDuration(down - planned, duration) : '–'}</td>
        <td>{planned ? formatPreciseDuration(planned, duration) : '–'}</td>
        <td>{unknown > 1000 ? formatPreciseDuration(unknown, duration) : '–'}</td>
      </tr>
      <tr>
        <td colSpan={5}>
          <MonthTimeline availability={availability} month={month} from={from} until={until} />
        </td>
      </tr>
      {availability.interruptions.map((interruption) => (
        <InterruptionRow
          key={`${interruption.begin?.seconds}.${interruption.begin?.nanos}`}
          interruption={interruption}
          href={getEventsHref(availability, interruption)}
          t={t}
        />
      ))}
    </tbody>
  )
}

/** Return the link to the events around an interruption. */
function getEventsHref(availability: GroupAvailability, interruption: Interruption): string {
  const at = toMilliseconds(interruption.begin)
  return eventsPath(
    `group:${availability.cluster}/${availability.group}`,
    at - EVENT_MARGIN_MS,
    at + toMilliseconds(interruption.lasted) + EVENT_MARGIN_MS,
  )
}

/** Render the month as a bar with every interruption marked on it. */
function MonthTimeline({ availability, month, from, until }: Omit<GroupRowsProps, 'cluster'>) {
  const { t, fullTime, duration } = useI18n()
  const zone = useTimeZone()
  const begin = parseLocalTime(`${month}-01T00:00`, zone)
  const length = parseLocalTime(`${addMonths(month, 1)}-01T00:00`, zone) - begin
  const toOffset = (time: number) => `${Math.min(100, Math.max(0, (100 * (time - begin)) / length))}%`
  const toWidth = (time: number) => `${Math.min(100, (100 * time) / length)}%`
  return (
    <div className={classes.month}>
      <i data-health="well" style={{ left: toOffset(from), width: toWidth(until - from) }} />
      {availability.interruptions.map((interruption) => {
        const at = toMilliseconds(interruption.begin)
        const durationText = formatPreciseDuration(toMilliseconds(interruption.lasted), duration)
        return (
          <Link
            key={at}
            href={getEventsHref(availability, interruption)}
            data-health={interruption.planned ? 'moving' : 'failed'}
            style={{ left: toOffset(at), width: toWidth(toMilliseconds(interruption.lasted)) }}
            aria-label={t('availability.marker', { time: fullTime(at), for: durationText })}
            title={t('availability.marker', { time: fullTime(at), for: durationText })}
          />
        )
      })}
    </div>
  )
}

interface InterruptionRowProps {
  interruption: Interruption
  href: string
  t: (key: string) => string
}

function InterruptionRow({ interruption, href, t }: InterruptionRowProps) {
  const { duration, fullTime } = useI18n()
  const durationText = formatPreciseDuration(toMilliseconds(interruption.lasted), duration)
  return (
    <tr className={classes.interruption}>
      <td colSpan={2}>
        <Link href={href} className="link">
          <time>{fullTime(interruption.begin)}</time>
        </Link>{' '}
        {interruption.cause}
      </td>
      <td>{!interruption.planned && durationText}</td>
      <td>{interruption.planned && durationText}</td>
      <td>{interruption.planned && <span className="small">{t('availability.requested')}</span>}</td>
    </tr>
  )
}
