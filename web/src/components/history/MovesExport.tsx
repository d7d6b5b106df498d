import { Button, Menu } from '@mantine/core'
import IconDownload from '@tabler/icons-react/icons/IconDownload'
import { useMutation } from '@tanstack/react-query'
import { rpc } from '../../api/client'
import { Figures, type Move, Past } from '../../generated/hasys/manager/v1/manager_pb'
import { useI18n } from '../../i18n/format'
import { toMilliseconds } from '../../state/availability'
import { useSnapshot } from '../../state/liveStore'
import { formatLocalTime, useTimeZone } from '../../state/timeZone'
import { saveFile } from './ExportMenu'

const MAX_MOVES = 5000
const FORMATS = { xlsx: 'Excel', csv: 'CSV' }

async function fetchMoves(cluster: string, group: string): Promise<Move[]> {
  const moves: Move[] = []
  let after = ''
  do {
    const page = await rpc(Past.method.moves, { cluster, group, after })
    moves.push(...page.moves)
    after = page.after
  } while (after && moves.length < MAX_MOVES)
  return moves.slice(0, MAX_MOVES)
}

interface MovesExportProps {
  cluster: string
  group: string
  onError: (error: Error) => void
}

/** Offer the newest moves of a group, or of all groups, as a spreadsheet. */
export function MovesExport({ cluster, group, onError }: MovesExportProps) {
  const { t } = useI18n()
  const zone = useTimeZone()
  const { clusters } = useSnapshot()
  const columns: [header: string, getValue: (move: Move) => string | number][] = [
    [
      t('moves.time', { zone }),
      (move) => formatLocalTime(Number(move.begin?.seconds ?? 0) * 1000, zone, true).replace('T', ' '),
    ],
    [t('common.cluster'), (move) => clusters.get(move.cluster)?.name ?? move.cluster],
    [t('common.group'), (move) => move.group],
    [t('moves.kind'), (move) => t(`moves.${move.kind}`)],
    [t('moves.source'), (move) => move.source],
    [t('moves.target'), (move) => move.target],
    [t('moves.cause'), (move) => move.cause],
    [t('moves.actor'), (move) => (move.actor === 'controller' ? '' : move.actor)],
    [t('moves.outageSeconds'), (move) => (move.outage ? Math.round(toMilliseconds(move.outage)) / 1000 : '')],
    [t('moves.ended'), (move) => move.ended],
  ]
  const toCell = (value: string | number) => ({
    value: typeof value === 'number' ? { case: 'number' as const, value } : { case: 'text' as const, value },
  })
  const download = useMutation({
    mutationFn: async (format: string) =>
      rpc(Figures.method.export, {
        format,
        headers: columns.map(([header]) => header),
        rows: (await fetchMoves(cluster, group)).map((move) => ({
          cells: columns.map(([, getValue]) => toCell(getValue(move))),
        })),
      }),
    onSuccess: saveFile,
    onError,
  })
  return (
    <Menu position="bottom-end">
      <Menu.Target>
        <Button
          variant="default"
          flex="none"
          leftSection={<IconDownload size={16} aria-hidden />}
          loading={download.isPending}
        >
          {t('history.export')}
        </Button>
      </Menu.Target>
      <Menu.Dropdown>
        {Object.entries(FORMATS).map(([format, name]) => (
          <Menu.Item key={format} onClick={() => download.mutate(format)}>
            {name}
          </Menu.Item>
        ))}
      </Menu.Dropdown>
    </Menu>
  )
}
