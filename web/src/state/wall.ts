// Pure functions that arrange groups on the side-by-side page and on a wall display.

/** Up to this many groups are shown with their pictures. More are shown as tiles. */
export const MAX_PICTURES = 4
/** The least size of a tile in pixels. */
export const TILE = { width: 330, height: 210 }

/** Return the number of columns for pictures. Four pictures side by side form a square. */
export function getPictureColumns(count: number, stacked: boolean): number {
  if (stacked) return 1
  return count === MAX_PICTURES ? 2 : Math.max(1, count)
}

/** Return the grid in which `count` tiles are largest, and the factor by which they can be enlarged. */
export function fitTiles(count: number, width: number, height: number) {
  let best = { columns: 1, rows: 1, zoom: 0 }
  for (let columns = 1; columns <= count; columns++) {
    const rows = Math.ceil(count / columns)
    const zoom = Math.min(width / columns / TILE.width, height / rows / TILE.height)
    if (zoom > best.zoom) best = { columns, rows, zoom }
  }
  return { ...best, zoom: Math.max(1, best.zoom) }
}
