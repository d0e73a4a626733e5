//! Tests of the layout: every cell has a place of its own within the grid, and points and keys lead to it.

import assert from "node:assert/strict";
import { test } from "node:test";
import { moved } from "../page/keys.js";
import { arrange, capacity, cellAt, hit, LARGEST_CELL, SMALLEST_CELL } from "../page/layout.js";

const CLUSTERS = [
  { nodes: 1, tasks: 3, width: 1000, height: 700 },
  { nodes: 5, tasks: 40, width: 1000, height: 700 },
  { nodes: 60, tasks: 12, width: 1000, height: 700 },
  { nodes: 1000, tasks: 50, width: 1100, height: 800 },
  { nodes: 1000, tasks: 50, width: 358, height: 500 },
  { nodes: 3, tasks: 2000, width: 300, height: 400 },
];

test("points lead back to their cells", () => {
  for (const { nodes, tasks, width, height } of CLUSTERS) {
    const grid = arrange(nodes, tasks, width, height);
    const seen = new Set();
    for (const index of [0, Math.floor(nodes / 2), nodes - 1]) {
      for (let place = 0; place < tasks; place += 1) {
        const { x, y } = cellAt(grid, index, place);
        assert.deepEqual(hit(grid, x + grid.cell / 2, y + grid.cell / 2), { index, place });
        assert.ok(x >= 0 && x + grid.cell <= width, `${nodes} nodes: within the width`);
        assert.ok(y + grid.cell <= grid.total, `${nodes} nodes: within the height`);
        seen.add(`${x} ${y}`);
      }
    }
    assert.equal(seen.size, tasks * new Set([0, Math.floor(nodes / 2), nodes - 1]).size);
  }
});

test("cells use the space", () => {
  assert.equal(arrange(5, 10, 1000, 700).cell, LARGEST_CELL);
  const large = arrange(1000, 50, 1100, 800);
  assert.ok(large.total <= 800 && large.cell >= SMALLEST_CELL);
  const tall = arrange(1000, 50, 358, 500);
  assert.equal(tall.cell, SMALLEST_CELL);
  assert.ok(tall.total > 500, "the rest is reached by scrolling");
});

test("few nodes have names", () => {
  assert.ok(arrange(8, 20, 1000, 700).isNamed);
  assert.ok(!arrange(200, 20, 1000, 700).isNamed);
});

test("single tasks do not change the layout", () => {
  assert.equal(capacity(0), 4);
  assert.equal(capacity(49), capacity(50));
  for (let tasks = 1; tasks < 5000; tasks += 1) {
    assert.ok(capacity(tasks) >= tasks);
    assert.ok(capacity(tasks) <= tasks + Math.max(3, tasks / 4));
  }
});

test("keys pass nodes without tasks", () => {
  const counts = [2, 0, 0, 3, 0];
  const [left, right, before, after] = [[0, -1], [0, 1], [-1, 0], [1, 0]];
  assert.deepEqual(moved(counts, [0, 0], right), [0, 1]);
  assert.deepEqual(moved(counts, [0, 1], right), [3, 0]);
  assert.deepEqual(moved(counts, [3, 0], left), [0, 1]);
  assert.deepEqual(moved(counts, [3, 2], before), [0, 0]);
  assert.deepEqual(moved(counts, [0, 1], after), [3, 0]);
  assert.deepEqual(moved(counts, [1, 0], before), [0, 0]);
  for (const step of [right, after]) {
    assert.deepEqual(moved(counts, [3, 2], step), [3, 2]);
  }
  assert.deepEqual(moved([0, 0], [1, 0], left), [1, 0]);
});

test("points outside of the grid are nowhere", () => {
  const grid = arrange(5, 10, 1000, 700);
  assert.equal(hit(grid, -1, 5), undefined);
  assert.equal(hit(grid, 5, -1), undefined);
  assert.equal(hit(grid, grid.width * 5 + 1, 5), undefined);
  assert.deepEqual(hit(grid, 1, 1), { index: 0, place: -1 });
});
