import Down from '@tabler/icons-react/icons/IconChevronDown'
import Up from '@tabler/icons-react/icons/IconChevronUp'
import { createSortedRowModel, rowSortingFeature, tableFeatures, useTable } from '@tanstack/react-table'
import { useWindowVirtualizer } from '@tanstack/react-virtual'
import {
  type KeyboardEvent,
  type MouseEvent,
  memo,
  type ReactNode,
  useCallback,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
} from 'react'
import { useLocation } from 'wouter'
import { useAddress } from '../state/url'
import classes from './Table.module.css'

export interface Column<T> {
  id: string
  header: string
  cell: (row: T) => ReactNode
  /** What the column is sorted by; without it nobody can sort by it. */
  value?: (row: T) => string | number
  width?: number | string
  /** Only where there is room: from so many pixels of window on. */
  from?: 600 | 900 | 1200 | 1400
  right?: boolean
}

interface TableProps<T> {
  /** What the table is, for those who do not see it. */
  label: string
  rows: T[]
  columns: Column<T>[]
  keyOf: (row: T) => string
  /** Where a click on the row leads. Give the first cell a link to the same place, for the keyboard. */
  to?: (row: T) => string
  empty: ReactNode
  /** Pixels of a row: what does not fit is cut off. */
  height?: number
  /** Rows that may be wrong by now. */
  old?: (row: T) => boolean
  /** Word of the address that keeps the order. */
  sortWord?: string
}

const features = tableFeatures({ rowSortingFeature, sortedRowModel: createSortedRowModel() })

/** A table of any length: what cannot be seen is not drawn. In the given order until somebody sorts it. */
export function Table<T extends object>(props: TableProps<T>) {
  const { rows, columns, keyOf, to, height = 40, sortWord = 'sort' } = props
  const [order, setOrder] = useAddress(sortWord)
  const [, go] = useLocation()
  const body = useRef<HTMLTableSectionElement>(null)
  const [top, setTop] = useState(0)
  // biome-ignore lint/correctness/useExhaustiveDependencies: what stands above the table may have grown
  useLayoutEffect(() => {
    if (body.current) setTop(body.current.getBoundingClientRect().top + window.scrollY)
  }, [rows.length])

  const definitions = useMemo(
    () =>
      columns.map((column) => ({
        id: column.id,
        accessorFn: (row: T) => column.value?.(row),
        enableSorting: column.value !== undefined,
        sortFn: byValue,
      })),
    [columns],
  )
  const sorting = useMemo(
    () => (order ? [{ id: order.replace(/^-/, ''), desc: order.startsWith('-') }] : []),
    [order],
  )
  const table = useTable({ features, columns: definitions, data: rows, getRowId: keyOf, state: { sorting } })
  const sorted = table.getRowModel().rows
  const virtual = useWindowVirtualizer({
    count: sorted.length,
    estimateSize: () => height,
    overscan: 12,
    scrollMargin: top,
    getItemKey: (index) => sorted[index]?.id ?? index,
  })
  const shown = virtual.getVirtualItems()
  const above = (shown[0]?.start ?? top) - top
  const below = virtual.getTotalSize() - ((shown.at(-1)?.end ?? top) - top)

  const sortBy = (id: string) => setOrder(order === id ? `-${id}` : order === `-${id}` ? '' : id)
  const latest = useRef(to)
  latest.current = to
  const open = useCallback((row: object) => go(latest.current?.(row as T) ?? ''), [go])
  return (
    <div className={classes.frame}>
      <table
        className={classes.table}
        aria-label={props.label}
        aria-rowcount={sorted.length + 1}
        onKeyDown={walk}
      >
        <thead>
          <tr>
            {columns.map((column) => {
              const way =
                order === column.id ? 'ascending' : order === `-${column.id}` ? 'descending' : undefined
              return (
                <th
                  key={column.id}
                  scope="col"
                  data-from={column.from}
                  data-right={column.right || undefined}
                  style={{ width: column.width }}
                  aria-sort={way}
                >
                  {column.value ? (
                    <button type="button" onClick={() => sortBy(column.id)}>
                      {column.header}
                      {way &&
                        (way === 'ascending' ? <Up size={14} aria-hidden /> : <Down size={14} aria-hidden />)}
                    </button>
                  ) : (
                    column.header
                  )}
                </th>
              )
            })}
          </tr>
        </thead>
        <tbody ref={body}>
          {above > 0 && <Gap height={above} />}
          {shown.map((item) => {
            const row = sorted[item.index]?.original
            if (!row) return null
            return (
              <Line
                key={item.key}
                row={row}
                index={item.index}
                columns={columns as Column<object>[]}
                height={height}
                old={props.old?.(row)}
                open={to && open}
              />
            )
          })}
          {below > 0 && <Gap height={below} />}
        </tbody>
      </table>
      {!rows.length && <div className={classes.empty}>{props.empty}</div>}
    </div>
  )
}

interface LineProps {
  row: object
  index: number
  columns: Column<object>[]
  height: number
  old?: boolean
  open?: (row: object) => void
}

/** Drawn again only when its row has changed. */
const Line = memo(function Line({ row, index, columns, height, old, open }: LineProps) {
  const click = (event: MouseEvent) => {
    const within = (event.target as HTMLElement).closest('a, button, input, label')
    if (!within && !window.getSelection()?.toString()) open?.(row)
  }
  return (
    <tr
      aria-rowindex={index + 2}
      style={{ height }}
      data-open={open ? true : undefined}
      data-old={old || undefined}
      onClick={open && click}
    >
      {columns.map((column) => (
        <td key={column.id} data-from={column.from} data-right={column.right || undefined}>
          {column.cell(row)}
        </td>
      ))}
    </tr>
  )
})

function Gap({ height }: { height: number }) {
  return (
    <tr aria-hidden>
      <td style={{ height, padding: 0, border: 0 }} />
    </tr>
  )
}

function byValue(
  a: { getValue: (id: string) => unknown },
  b: { getValue: (id: string) => unknown },
  id: string,
): number {
  const [one, other] = [a.getValue(id), b.getValue(id)]
  if (typeof one === 'number' && typeof other === 'number') return one - other
  return String(one).localeCompare(String(other), undefined, { numeric: true })
}

/** Arrows go from line to line, as in `hasys top`. */
function walk(event: KeyboardEvent<HTMLTableElement>) {
  const down = event.key === 'ArrowDown'
  if (!down && event.key !== 'ArrowUp') return
  const links = [...event.currentTarget.querySelectorAll<HTMLElement>('tbody tr > td:first-child a')]
  const at = links.indexOf(document.activeElement as HTMLElement)
  const next = links[at + (down ? 1 : -1)]
  if (!next) return
  event.preventDefault()
  next.focus()
}
