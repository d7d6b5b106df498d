import { Alert, Button, Checkbox, Menu } from '@mantine/core'
import { useMediaQuery } from '@mantine/hooks'
import IconDownload from '@tabler/icons-react/icons/IconDownload'
import IconLayoutGrid from '@tabler/icons-react/icons/IconLayoutGrid'
import { useMutation } from '@tanstack/react-query'
import { useMemo } from 'react'
import { Link, useLocation } from 'wouter'
import { rpc } from '../api/client'
import { saveFile } from '../components/history/ExportMenu'
import { LiveEvents } from '../components/LiveEvents'
import { ServerRole } from '../components/picture/ServerSummary'
import { StatusBadge, useStatusText } from '../components/picture/StatusBadge'
import { type Column, Table } from '../components/Table'
import { Figures } from '../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../i18n/format'
import type { Status } from '../state/connectivity'
import { CONDITIONS } from '../state/health'
import { getManagerTime, useIsStale, useSnapshot } from '../state/liveStore'
import { getServerRows, matchesFilter, type ServerRow } from '../state/monitoring'
import { groupPath, useUrlParam } from '../state/url'
import classes from './Monitoring.module.css'

const FORMATS = [
  ['xlsx', 'Excel'],
  ['csv', 'CSV'],
] as const

/** List every server of every group with its role, load and networks. */
export default function Monitoring() {
  const { t } = useI18n()
  const snapshot = useSnapshot()
  const stale = useIsStale()
  const narrow = useMediaQuery('(max-width: 1199px)', false, { getInitialValueInEffect: false })
  const [, navigate] = useLocation()
  const [find] = useUrlParam('find')
  const [selected, setSelected] = useUrlParam('groups')
  // biome-ignore lint/correctness/useExhaustiveDependencies: the rest of the snapshot changes with every message
  const rows = useMemo(
    () => getServerRows(snapshot, stale).filter((row) => matchesFilter(row, find)),
    [snapshot.clusters, stale, find],
  )
  const columns = useColumns(selected, setSelected)
  const download = useExport(rows)
  return (
    <div className="stack">
      <div className="row wrap">
        <Button
          variant="default"
          leftSection={<IconLayoutGrid size={16} aria-hidden />}
          disabled={!selected}
          onClick={() => navigate(`/side?${new URLSearchParams({ groups: selected })}`)}
        >
          {t('menu.side')}
        </Button>
        <Menu position="bottom-end">
          <Menu.Target>
            <Button
              variant="default"
              leftSection={<IconDownload size={16} aria-hidden />}
              loading={download.isPending}
            >
              {t('history.export')}
            </Button>
          </Menu.Target>
          <Menu.Dropdown>
            {FORMATS.map(([format, name]) => (
              <Menu.Item key={format} onClick={() => download.mutate(format)}>
                {name}
              </Menu.Item>
            ))}
          </Menu.Dropdown>
        </Menu>
      </div>
      {download.error && <Alert color="red">{download.error.message}</Alert>}
      <Table
        label={t('menu.monitoring')}
        rows={rows}
        columns={columns}
        rowHeight={narrow ? 74 : 54}
        getRowKey={(row) => row.key}
        getRowHref={(row) => groupPath(row.group.cluster.id, row.group.name)}
        empty={t(find ? 'layout.noResults' : 'monitoring.empty')}
      />
      <LiveEvents />
    </div>
  )
}

const getRank = (status?: Status) => (status ? CONDITIONS.indexOf(status.condition) : CONDITIONS.length)

function useColumns(selected: string, setSelected: (keys: string) => void): Column<ServerRow>[] {
  const { t, percent, bytes, number } = useI18n()
  return useMemo(() => {
    const keys = selected.split(',').filter(Boolean)
    const toggle = (key: string) =>
      setSelected((keys.includes(key) ? keys.filter((other) => other !== key) : [...keys, key]).join(','))
    const getMetricColumn = (id: 'cpu' | 'memory' | 'processes', header: string): Column<ServerRow> => ({
      id,
      header,
      width: id === 'processes' ? 92 : 76,
      minViewport: id === 'processes' ? 1200 : 600,
      alignRight: true,
      sortValue: ({ server }) => server.figures?.[id] ?? -1,
      cell: ({ server }) =>
        server.figures ? (id === 'processes' ? number : percent)(server.figures[id]) : '–',
    })
    const showNetwork = (status?: Status) =>
      status ? (
        <StatusBadge status={status} />
      ) : (
        <span className="quiet small">{t('monitoring.notUsed')}</span>
      )
    return [
      {
        id: 'group',
        header: t('common.group'),
        sortValue: ({ group }) => group.displayName,
        cell: ({ group, server }) => (
          <div className="row">
            <Checkbox
              size="xs"
              aria-label={t('monitoring.select', { group: group.displayName, node: server.name })}
              checked={keys.includes(group.key)}
              onChange={() => toggle(group.key)}
            />
            <div className="one-line">
              <Link href={groupPath(group.cluster.id, group.name)} className="name">
                {group.displayName}
              </Link>
              <div className="small quiet one-line">
                {[group.businessGroup, group.cluster.name].filter(Boolean).join(' · ')}
              </div>
            </div>
          </div>
        ),
      },
      {
        id: 'node',
        header: t('common.node'),
        sortValue: ({ server }) => server.name,
        cell: ({ server, address }) => (
          <>
            <b>{server.name}</b>
            <div className="small quiet one-line">{address}</div>
            <div className={classes.onPhone}>
              {server.figures && `${t('common.cpu')} ${percent(server.figures.cpu)}`}
            </div>
          </>
        ),
      },
      {
        id: 'role',
        header: t('monitoring.role'),
        width: 156,
        sortValue: ({ server }) => server.role,
        cell: ({ server, publicNetwork, heartbeat }) => {
          const fault = [publicNetwork, heartbeat].find((status) => status && status.condition !== 'well')
          const isOnline = server.status.condition === 'well'
          return (
            <>
              <ServerRole role={server.role} />
              {isOnline && <div className="small one-line">{server.virtualIps.join(', ')}</div>}
              {!isOnline && <StatusBadge status={server.status} />}
              {isOnline && fault && (
                <div className={classes.onNarrow}>
                  <StatusBadge status={fault} />
                </div>
              )}
            </>
          )
        },
      },
      getMetricColumn('cpu', t('common.cpu')),
      getMetricColumn('memory', t('common.memory')),
      getMetricColumn('processes', t('monitoring.processes')),
      {
        id: 'heartbeat',
        header: t('picture.heartbeatNetwork'),
        minViewport: 1200,
        sortValue: (row) => getRank(row.heartbeat),
        cell: (row) => showNetwork(row.heartbeat),
      },
      {
        id: 'public',
        header: t('picture.publicNetwork'),
        minViewport: 1200,
        sortValue: (row) => getRank(row.publicNetwork),
        cell: ({ publicNetwork, traffic }) => (
          <>
            {showNetwork(publicNetwork)}
            {traffic && (
              <div className="small quiet one-line" title={t('node.traffic')}>
                ↓{bytes(traffic.received)}/s ↑{bytes(traffic.sent)}/s
              </div>
            )}
          </>
        ),
      },
    ]
  }, [t, percent, bytes, number, selected, setSelected])
}

/** Download the given rows. The file has every column, whatever the width of the window. */
function useExport(rows: readonly ServerRow[]) {
  const { t, translateLabel, fullTime } = useI18n()
  const getText = useStatusText()
  const describe = (status?: Status) => (status ? getText(status) : t('monitoring.notUsed'))
  const round = (value?: number) => value && Math.round(value * 10) / 10
  const columns: [string, (row: ServerRow) => string | number | undefined][] = [
    [t('layout.time'), () => fullTime(getManagerTime())],
    [t('monitoring.businessGroup'), (row) => row.group.businessGroup],
    [t('common.cluster'), (row) => row.group.cluster.name],
    [t('common.group'), (row) => row.group.displayName],
    [t('common.node'), (row) => row.server.name],
    [t('monitoring.address'), (row) => row.address],
    [t('kind.VirtualIP'), (row) => row.server.virtualIps.join(', ')],
    [t('monitoring.role'), (row) => translateLabel(row.server.role)],
    [t('common.state'), (row) => getText(row.server.status)],
    [`${t('common.cpu')} (%)`, (row) => round(row.server.figures?.cpu)],
    [`${t('common.memory')} (%)`, (row) => round(row.server.figures?.memory)],
    [t('monitoring.processes'), (row) => row.server.figures?.processes],
    [t('picture.heartbeatNetwork'), (row) => describe(row.heartbeat)],
    [t('picture.publicNetwork'), (row) => describe(row.publicNetwork)],
    [t('monitoring.received'), (row) => round(row.traffic?.received)],
    [t('monitoring.sent'), (row) => round(row.traffic?.sent)],
  ]
  const toCell = (value: string | number | undefined) => ({
    value:
      typeof value === 'number'
        ? { case: 'number' as const, value }
        : { case: 'text' as const, value: value ?? '' },
  })
  return useMutation({
    mutationFn: (format: string) =>
      rpc(Figures.method.export, {
        format,
        headers: columns.map(([header]) => header),
        rows: rows.map((row) => ({ cells: columns.map(([, getValue]) => toCell(getValue(row))) })),
      }),
    onSuccess: saveFile,
  })
}
