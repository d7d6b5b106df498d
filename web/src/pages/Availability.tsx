import { ActionIcon, Button, Center, Loader, Title } from '@mantine/core'
import Previous from '@tabler/icons-react/icons/IconChevronLeft'
import Next from '@tabler/icons-react/icons/IconChevronRight'
import Printer from '@tabler/icons-react/icons/IconPrinter'
import { useQuery } from '@tanstack/react-query'
import { Link } from 'wouter'
import { ask } from '../api/client'
import { type GroupAvailability, type Interruption, Past } from '../generated/hasys/manager/v1/manager_pb'
import { useWords } from '../i18n/format'
import { exactly, milliseconds, monthOf, moved, share } from '../state/availability'
import { usePicture } from '../state/liveStore'
import { instant, useZone } from '../state/timeZone'
import { toEvents, toGroup, useAddress } from '../state/url'
import classes from './Availability.module.css'

/** Milliseconds before and after an interruption in which its reasons stand. */
const AROUND = 60_000

/** How much of a month each group served, with every interruption: made to be printed. */
export default function Availability() {
  const { t, said, language, fullTime } = useWords()
  const timeZone = useZone()
  const now = monthOf(new Date(), timeZone)
  const [chosen, choose] = useAddress('month')
  const month = chosen || now
  const clusters = usePicture().clusters
  const { data, error, isPending } = useQuery({
    queryKey: ['past', 'availability', month, timeZone],
    queryFn: () => ask(Past.method.availability, { month, timeZone }),
  })
  const name = new Intl.DateTimeFormat(language, { year: 'numeric', month: 'long', timeZone: 'UTC' })
  const names = (one: GroupAvailability) => clusters.get(one.cluster)?.name ?? one.cluster
  const groups = [...(data?.groups ?? [])].sort(
    (a, b) => names(a).localeCompare(names(b)) || a.group.localeCompare(b.group),
  )
  const go = (by: number) => choose(moved(month, by) === now ? '' : moved(month, by))
  return (
    <div className="stack">
      <header className="row wrap apart">
        <Title order={1} size="h3">
          {t('menu.availability')}: {name.format(Date.parse(`${month}-01T00:00:00Z`) || 0)}
        </Title>
        <div className={`row ${classes.controls}`}>
          <ActionIcon
            variant="default"
            size={36}
            aria-label={t('availability.before')}
            onClick={() => go(-1)}
          >
            <Previous size={18} />
          </ActionIcon>
          <ActionIcon
            variant="default"
            size={36}
            aria-label={t('availability.after')}
            disabled={month >= now}
            onClick={() => go(1)}
          >
            <Next size={18} />
          </ActionIcon>
          <Button variant="default" leftSection={<Printer size={16} aria-hidden />} onClick={() => print()}>
            {t('availability.print')}
          </Button>
        </div>
      </header>
      {error && (
        <p role="alert" className="warn">
          {said(error.message)}
        </p>
      )}
      {data?.from && (
        <p className="quiet small">
          {t('availability.known', {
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
                <th scope="col">{t('word.group')}</th>
                <th scope="col">{t('availability.share')}</th>
                <th scope="col">{t('availability.unplanned')}</th>
                <th scope="col">{t('availability.planned')}</th>
                <th scope="col">{t('availability.unknown')}</th>
              </tr>
            </thead>
            {groups.map((one) => (
              <Group
                key={`${one.cluster}/${one.group}`}
                of={one}
                month={month}
                from={milliseconds(data?.from)}
                until={milliseconds(data?.until)}
                cluster={clusters.size > 1 ? names(one) : ''}
              />
            ))}
          </table>
        </div>
      )}
      {data && !groups.length && <Center className="quiet">{t('availability.none')}</Center>}
      {isPending && (
        <Center>
          <Loader aria-label={t('frame.loading')} />
        </Center>
      )}
      {groups.length > 0 && <p className="quiet small">{t('availability.how')}</p>}
    </div>
  )
}

interface GroupProps {
  of: GroupAvailability
  cluster: string
  month: string
  /** What is known of the month, in milliseconds. */
  from: number
  until: number
}

function Group({ of, cluster, month, from, until }: GroupProps) {
  const { t, language, duration } = useWords()
  const [known, down, planned] = [of.known, of.down, of.planned].map(milliseconds) as [number, number, number]
  const served = share(known, down, language)
  const unknown = until - from - known
  return (
    <tbody>
      <tr className={classes.group}>
        <th scope="row">
          <Link href={toGroup(of.cluster, of.group)}>{of.group}</Link>
          {cluster && <span className="quiet small"> {cluster}</span>}
        </th>
        <td data-health={down - planned > 0 ? 'alone' : 'well'}>
          <b>{served}</b>
        </td>
        <td>{down > planned ? exactly(down - planned, duration) : '–'}</td>
        <td>{planned ? exactly(planned, duration) : '–'}</td>
        <td>{unknown > 1000 ? exactly(unknown, duration) : '–'}</td>
      </tr>
      <tr>
        <td colSpan={5}>
          <Month of={of} month={month} from={from} until={until} />
        </td>
      </tr>
      {of.interruptions.map((one) => (
        <Interrupted
          key={`${one.begin?.seconds}.${one.begin?.nanos}`}
          one={one}
          to={eventsOf(of, one)}
          t={t}
        />
      ))}
    </tbody>
  )
}

/** What happened around an interruption. */
function eventsOf(of: GroupAvailability, one: Interruption): string {
  const at = milliseconds(one.begin)
  return toEvents(`group:${of.cluster}/${of.group}`, at - AROUND, at + milliseconds(one.lasted) + AROUND)
}

/** The whole month as a line, with every interruption on it. */
function Month({ of, month, from, until }: Omit<GroupProps, 'cluster'>) {
  const { t, fullTime, duration } = useWords()
  const zone = useZone()
  const begin = instant(`${month}-01T00:00`, zone)
  const length = instant(`${moved(month, 1)}-01T00:00`, zone) - begin
  const share = (time: number) => `${Math.min(100, Math.max(0, (100 * (time - begin)) / length))}%`
  const wide = (time: number) => `${Math.min(100, (100 * time) / length)}%`
  return (
    <div className={classes.month}>
      <i data-health="well" style={{ left: share(from), width: wide(until - from) }} />
      {of.interruptions.map((one) => {
        const at = milliseconds(one.begin)
        const lasted = exactly(milliseconds(one.lasted), duration)
        return (
          <Link
            key={at}
            href={eventsOf(of, one)}
            data-health={one.planned ? 'moving' : 'failed'}
            style={{ left: share(at), width: wide(milliseconds(one.lasted)) }}
            aria-label={t('availability.mark', { time: fullTime(at), for: lasted })}
            title={t('availability.mark', { time: fullTime(at), for: lasted })}
          />
        )
      })}
    </div>
  )
}

interface InterruptedProps {
  one: Interruption
  to: string
  t: (key: string) => string
}

function Interrupted({ one, to, t }: InterruptedProps) {
  const { said, duration, fullTime } = useWords()
  const lasted = exactly(milliseconds(one.lasted), duration)
  return (
    <tr className={classes.interruption}>
      <td colSpan={2}>
        <Link href={to} className="link">
          <time>{fullTime(one.begin)}</time>
        </Link>{' '}
        {said(one.cause)}
      </td>
      <td>{!one.planned && lasted}</td>
      <td>{one.planned && lasted}</td>
      <td>{one.planned && <span className="small">{t('availability.asked')}</span>}</td>
    </tr>
  )
}
