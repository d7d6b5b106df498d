import IconChevronDown from '@tabler/icons-react/icons/IconChevronDown'
import IconChevronUp from '@tabler/icons-react/icons/IconChevronUp'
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
import { useUrlParam } from '../state/url'
import classes from './Table.module.css'

export interface Column<T> {
  id: string
  header: string
  cell: (row: T) => ReactNode
  /** Return the value to sort by. A column without this function is not sortable. */
  sortValue?: (row: T) => string | number
  width?: number | string
  /** The minimum window width, in pixels, at which the column is shown. */
  minViewport?: 600 | 900 | 1200 | 1400
  alignRight?: boolean
}

interface TableProps<T> {
  /** The accessible name of the table. */
  label: string
  rows: T[]
  columns: Column<T>[]
  getRowKey: (row: T) => string
  /**
   * Return the target of a click on the row. For keyboard users, the first cell must link to the same target.
   */
  getRowHref?: (row: T) => string
  empty: ReactNode
  /** The row height in pixels. Content that does not fit is clipped. */
  rowHeight?: number
  /** Return whether the row's data may be out of date. */
  isRowStale?: (row: T) => boolean
  /** The query parameter that stores the sort order. */
  sortParam?: string
}

const features = tableFeatures({ rowSortingFeature, sortedRowModel: createSortedRowModel() })

/** Render a virtualized table of any length. Rows keep the given order until the user sorts them. */
export function Table<T extends object>(props: TableProps<T>) {
  const { rows, columns, getRowKey, getRowHref, rowHeight = 40, sortParam = 'sort' } = props
  const [order, setOrder] = useUrlParam(sortParam)
  const [, navigate] = useLocation()
  const body = useRef<HTMLTableSectionElement>(null)
  const [top, setTop] = useState(0)
  // biome-ignore lint/correctness/useExhaustiveDependencies: the content above the table may have grown
  useLayoutEffect(() => {
    if (body.current) setTop(body.current.getBoundingClientRect().top + window.scrollY)
  }, [rows.length])

  const definitions = useMemo(
    () =>
      columns.map((column) => ({
        id: column.id,
        accessorFn: (row: T) => column.sortValue?.(row),
        enableSorting: column.sortValue !== undefined,
        sortFn: compareByValue,
      })),
    [columns],
  )
  const sorting = useMemo(
    () => (order ? [{ id: order.replace(/^-/, ''), desc: order.startsWith('-') }] : []),
    [order],
  )
  const table = useTable({
    features,
    columns: definitions,
    data: rows,
    getRowId: getRowKey,
    state: { sorting },
  })
  const sorted = table.getRowModel().rows
  const virtualizer = useWindowVirtualizer({
    count: sorted.length,
    estimateSize: () => rowHeight,
    overscan: 12,
    scrollMargin: top,
    getItemKey: (index) => sorted[index]?.id ?? index,
  })
  const visible = virtualizer.getVirtualItems()
  const spaceAbove = (visible[0]?.start ?? top) - top
  const spaceBelow = virtualizer.getTotalSize() - ((visible.at(-1)?.end ?? top) - top)

  const sortBy = (id: string) => setOrder(order === id ? `-${id}` : order === `-${id}` ? '' : id)
  const getRowHrefRef = useRef(getRowHref)
  getRowHrefRef.current = getRowHref
  const openRow = useCallback((row: object) => navigate(getRowHrefRef.current?.(row as T) ?? ''), [navigate])
  return (
    <div className={classes.frame}>
      <table
        className={classes.table}
        aria-label={props.label}
        aria-rowcount={sorted.length + 1}
        onKeyDown={handleArrowKeys}
      >
        <thead>
          <tr>
            {columns.map((column) => {
              const direction =
                order === column.id ? 'ascending' : order === `-${column.id}` ? 'descending' : undefined
              return (
                <th
                  key={column.id}
                  scope="col"
                  data-from={column.minViewport}
                  data-right={column.alignRight || undefined}
                  style={{ width: column.width }}
                  aria-sort={direction}
                >
                  {column.sortValue ? (
                    <button type="button" onClick={() => sortBy(column.id)}>
                      {column.header}
                      {direction &&
                        (direction === 'ascending' ? (
                          <IconChevronUp size={14} aria-hidden />
                        ) : (
                          <IconChevronDown size={14} aria-hidden />
                        ))}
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
          {spaceAbove > 0 && <Spacer height={spaceAbove} />}
          {visible.map((item) => {
            const row = sorted[item.index]?.original
            if (!row) return null
            return (
              <TableRow
                key={item.key}
                row={row}
                index={item.index}
                columns={columns as Column<object>[]}
                height={rowHeight}
                stale={props.isRowStale?.(row)}
                onOpen={getRowHref && openRow}
              />
            )
          })}
          {spaceBelow > 0 && <Spacer height={spaceBelow} />}
        </tbody>
      </table>
      {!rows.length && <div className={classes.empty}>{props.empty}</div>}
    </div>
  )
}

interface TableRowProps {
  row: object
  index: number
  columns: Column<object>[]
  height: number
  stale?: boolean
  onOpen?: (row: object) => void
}

/** Memoized, so that a row renders again only when its data changes. */
const TableRow = memo(function TableRow({ row, index, columns, height, stale, onOpen }: TableRowProps) {
  const handleClick = (event: MouseEvent) => {
    const control = (event.target as HTMLElement).closest('a, button, input, label')
    if (!control && !window.getSelection()?.toString()) onOpen?.(row)
  }
  return (
    <tr
      aria-rowindex={index + 2}
      style={{ height }}
      data-open={onOpen ? true : undefined}
      data-old={stale || undefined}
      onClick={onOpen && handleClick}
    >
      {columns.map((column) => (
        <td key={column.id} data-from={column.minViewport} data-right={column.alignRight || undefined}>
          {column.cell(row)}
        </td>
      ))}
    </tr>
  )
})

function Spacer({ height }: { height: number }) {
  return (
    <tr aria-hidden>
      <td style={{ height, padding: 0, border: 0 }} />
    </tr>
  )
}

function compareByValue(
  a: { getValue: (id: string) => unknown },
  b: { getValue: (id: string) => unknown },
  id: string,
): number {
  const [left, right] = [a.getValue(id), b.getValue(id)]
  if (typeof left === 'number' && typeof right === 'number') return left - right
  return String(left).localeCompare(String(right), undefined, { numeric: true })
}

/** Move the focus between rows with the arrow keys, as in `hasys top`. */
function handleArrowKeys(event: KeyboardEvent<HTMLTableElement>) {
  const down = event.key === 'ArrowDown'
  if (!down && event.key !== 'ArrowUp') return
  const links = [...event.currentTarget.querySelectorAll<HTMLElement>('tbody tr > td:first-child a')]
  const index = links.indexOf(document.activeElement as HTMLElement)
  const next = links[index + (down ? 1 : -1)]
  if (!next) return
  event.preventDefault()
  next.focus()
}
