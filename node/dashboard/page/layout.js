//! Positions of nodes and tasks in the picture: plain functions without a canvas.
//!
//! Nodes are columns of equal size, side by side in bands. The cells are as large as the space
//! allows, so that five nodes and a thousand nodes both fill it.

/**
 * @typedef {object} Grid
 * @property {number} cell side of a cell with its gap
 * @property {number} across cells side by side in a column
 * @property {number} rows cells on top of each other in a column
 * @property {number} columns columns side by side
 * @property {number} width distance between columns
 * @property {number} height distance between bands
 * @property {number} header space above the cells
 * @property {boolean} isNamed the columns are wide enough for names
 * @property {number} total height of all bands
 */

export const LARGEST_CELL = 28;
export const SMALLEST_CELL = 3;
/** Space between columns, by the size of their cells. */
const GAPS = { wide: 14, narrow: 3 };
/** Space for a name, and for a line alone. */
const NAMED_HEADER = 26;
const PLAIN_HEADER = 4;
/** Width that a name needs. */
const NAME_WIDTH = 50;
/** Cells from this size on have wide gaps. */
const WIDE_FROM = 9;

/**
 * Rounds the number of tasks of the fullest node up, so that single tasks do not change the layout.
 * @param {number} most
 * @returns {number}
 */
export function capacity(most) {
  const step = most <= 12 ? 4 : 2 ** (Math.floor(Math.log2(most)) - 2);
  return Math.max(step, Math.ceil(most / step) * step);
}

/**
 * Chooses the largest cells with which all columns fit. If even the smallest ones do not, the grid is
 * higher than the space.
 * @param {number} nodes
 * @param {number} tasks most tasks of one node
 * @param {number} width
 * @param {number} height
 * @returns {Grid}
 */
export function arrange(nodes, tasks, width, height) {
  const count = Math.max(1, nodes);
  const room = capacity(tasks);
  const share = Math.floor((width + GAPS.wide) / count) - GAPS.wide;
  const isNamed = share >= NAME_WIDTH;
  const shape = (/** @type {number} */ cell, /** @type {number} */ across) =>
    isNamed ? named(count, room, share, cell, across) : plain(count, room, width, cell, across);
  let lowest = shape(SMALLEST_CELL, 1);
  for (let cell = LARGEST_CELL; cell >= SMALLEST_CELL; cell -= 1) {
    const widest = Math.max(1, Math.min(room, Math.floor((isNamed ? share : width) / cell)));
    // Columns with names share the width. The others are as narrow as the height allows.
    const first = isNamed ? widest : 1;
    for (let across = first; across <= widest; across += 1) {
      const grid = shape(cell, across);
      if (grid.total <= height) {
        return grid;
      }
      if (cell === SMALLEST_CELL && grid.total < lowest.total) {
        lowest = grid;
      }
    }
  }
  return lowest;
}

/**
 * Grid of few nodes: one band, whose columns have names.
 * @param {number} count
 * @param {number} room
 * @param {number} share width of a column
 * @param {number} cell
 * @param {number} across
 * @returns {Grid}
 */
function named(count, room, share, cell, across) {
  const rows = Math.ceil(room / across);
  const width = share + GAPS.wide;
  const height = NAMED_HEADER + rows * cell;
  const header = NAMED_HEADER;
  return { cell, across, rows, columns: count, width, height, header, isNamed: true, total: height };
}

/**
 * Grid of many nodes: bands of columns without names.
 * @param {number} count
 * @param {number} room
 * @param {number} space width of a band
 * @param {number} cell
 * @param {number} across
 * @returns {Grid}
 */
function plain(count, room, space, cell, across) {
  const gap = cell >= WIDE_FROM ? GAPS.wide : GAPS.narrow;
  const rows = Math.ceil(room / across);
  const width = across * cell + gap;
  const columns = Math.max(1, Math.min(count, Math.floor((space + gap) / width)));
  const height = PLAIN_HEADER + rows * cell + gap;
  const total = Math.ceil(count / columns) * height;
  return { cell, across, rows, columns, width, height, header: PLAIN_HEADER, isNamed: false, total };
}

/**
 * Returns the upper left corner of a column.
 * @param {Grid} grid
 * @param {number} index place of the node among all nodes
 */
export function columnAt(grid, index) {
  return {
    x: (index % grid.columns) * grid.width,
    y: Math.floor(index / grid.columns) * grid.height,
  };
}

/**
 * Returns the upper left corner of a cell.
 * @param {Grid} grid
 * @param {number} index place of the node among all nodes
 * @param {number} place place of the task on its node
 */
export function cellAt(grid, index, place) {
  const { x, y } = columnAt(grid, index);
  return {
    x: x + (place % grid.across) * grid.cell,
    y: y + grid.header + Math.floor(place / grid.across) * grid.cell,
  };
}

/**
 * Finds the column and the cell at a point; `place` is -1 in the header and between cells.
 * @param {Grid} grid
 * @param {number} x
 * @param {number} y
 * @returns {{ index: number, place: number } | undefined}
 */
export function hit(grid, x, y) {
  const column = Math.floor(x / grid.width);
  if (x < 0 || y < 0 || column >= grid.columns) {
    return undefined;
  }
  const index = Math.floor(y / grid.height) * grid.columns + column;
  const across = Math.floor((x - column * grid.width) / grid.cell);
  const down = Math.floor(((y % grid.height) - grid.header) / grid.cell);
  const isCell = across < grid.across && down >= 0 && down < grid.rows;
  return { index, place: isCell ? down * grid.across + across : -1 };
}
