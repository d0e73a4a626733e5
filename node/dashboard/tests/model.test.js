//! Tests of the page's model with frames in the daemon's format.

import assert from "node:assert/strict";
import { test } from "node:test";
import { OUTDATED, RUNNING as LOOKS_RUNNING, STOPPING } from "../page/colors.js";
import { FrameReader, NAMES, TASKS } from "../page/frames.js";
import { Model, NOWHERE, TaskReference } from "../page/model.js";
import { FAILED, names, node, records, RUNNING, service, whole } from "./cluster.js";

/** Reads frames in chunks of this size. */
function read(bytes, chunk) {
  const model = new Model();
  const frames = new FrameReader((kind, content) => {
    if (kind === NAMES) {
      model.setNames(JSON.parse(new TextDecoder().decode(content)));
    } else if (kind === TASKS) {
      model.setTasks(content);
    }
  }, true);
  for (let at = 0; at < bytes.length; at += chunk) {
    frames.push(bytes.subarray(at, at + chunk));
  }
  return model;
}

const small = () => whole({ nodes: [node(0), node(1)], services: [service(0), service(1)], tasks: 8 });

test("frames may arrive in any pieces", () => {
  for (const chunk of [1, 7, 100, 1 << 20]) {
    const model = read(small(), chunk);
    assert.equal(model.used, 8);
    assert.deepEqual(model.tasksOf(0), [0, 2, 4, 6]);
  }
});

test("nodes are ordered as people count", () => {
  const nodes = [node(0, "n10"), node(1, "n9"), node(2, "n1")];
  assert.deepEqual(read(whole({ nodes, services: [service(0)], tasks: 0 }), 999).order, [2, 1, 0]);
});

test("tasks move, fail and end", () => {
  const model = read(small(), 999);
  model.changes();
  model.setTasks(records([{ number: 0, node: 1, service: 0, slot: 1 }]));
  assert.deepEqual([...model.changes().nodes].sort(), [0, 1]);
  assert.deepEqual(model.tasksOf(0), [2, 4, 6]);
  assert.ok(model.tasksOf(1).includes(0));
  model.setTasks(records([{ number: 0, node: 1, service: 0, slot: 1, state: FAILED }]));
  assert.deepEqual(model.changes().failures, [{ service: 0, node: 1, state: "failed" }]);
  model.setTasks(records([{ number: 2, node: 0, service: 0, slot: 2, state: 255 }]));
  assert.deepEqual(model.changes().failures, []);
  assert.equal(model.used, 6);
});

test("counts follow updates", () => {
  const model = read(small(), 999);
  const old = { number: 0, node: 0, service: 0, slot: 1 };
  model.setTasks(records([{ ...old, isOutdated: true }]));
  assert.deepEqual(model.counts.get(0), { running: 4, outdated: 1, waiting: 0, starting: 0 });
  assert.equal(model.look[0], OUTDATED);
  model.setTasks(records([{ ...old, desired: 10 }]));
  assert.deepEqual(model.counts.get(0), { running: 3, outdated: 0, waiting: 0, starting: 0 });
  assert.equal(model.look[0], STOPPING);
  assert.equal(model.look[1], LOOKS_RUNNING);
});

test("references follow a task to its end", () => {
  const model = read(small(), 999);
  const [first, second] = [new TaskReference(model, 0), new TaskReference(model, 1)];
  model.setTasks(records([
    { number: 0, node: 0, service: 0, slot: 1, state: FAILED },
    { number: 0, node: 1, service: 1, slot: 9, id: 90 },
  ]));
  assert.equal(first.numberIn(model), undefined);
  assert.equal(second.numberIn(model), 1);
  const later = read(small(), 999);
  later.setTasks(records([
    { number: 1, node: 0, service: 0, slot: 1, id: 91 },
    { number: 8, node: 1, service: 1, slot: 1, id: 1 },
  ]));
  assert.equal(second.numberIn(later), 8);
});

test("tasks without a node are counted alone", () => {
  const model = read(small(), 999);
  const task = { number: 8, node: NOWHERE, service: 0, slot: 5, state: 1 };
  model.setTasks(records([task]));
  assert.equal(model.used, 9);
  assert.equal(model.counts.get(0).waiting, 1);
  assert.ok(!model.columns.has(NOWHERE));
  model.setTasks(records([{ ...task, node: 1, state: RUNNING }]));
  assert.equal(model.used, 9);
  assert.equal(model.counts.get(0).waiting, 0);
  assert.ok(model.tasksOf(1).includes(8));
});

test("states of nodes keep the order", () => {
  const model = read(small(), 999);
  const change = (row) => {
    model.changes();
    model.setNames(JSON.parse(new TextDecoder().decode(names({ nodes: [row] }))));
    return model.changes();
  };
  const down = change({ ...node(1), state: "down" });
  assert.deepEqual([down.isReordered, [...down.nodes]], [false, [1]]);
  assert.ok(change({ ...node(1), name: "a" }).isReordered);
  assert.deepEqual(model.order, [1, 0]);
});

test("ids have the daemon's spelling", () => {
  const model = read(small(), 999);
  model.id.fill(1, 0, 16);
  assert.equal(model.idOf(0), "0250za67mbtgh1tvq6ktn8q2p");
});

test("arrays grow with the cluster", () => {
  const nodes = Array.from({ length: 100 }, (_, number) => node(number));
  const model = read(whole({ nodes, services: [service(0)], tasks: 5000 }), 1 << 16);
  assert.equal(model.most(), 50);
  model.setNames(JSON.parse(new TextDecoder().decode(names({ gone: { nodes: [7], services: [] } }))));
  assert.equal(model.order.length, 99);
});
