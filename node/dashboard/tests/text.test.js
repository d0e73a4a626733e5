//! Tests of colours and of texts on the page.

import assert from "node:assert/strict";
import { test } from "node:test";
import { describe } from "../page/activity.js";
import { ofService, ofStates, rgb } from "../page/colors.js";
import { shortened } from "../page/painter.js";
import { status } from "../page/panels.js";
import { service } from "./cluster.js";

test("colours are converted from OKLCH", () => {
  assert.equal(rgb(1, 0, 0), "rgb(255 255 255)");
  assert.equal(rgb(0, 0, 0), "rgb(0 0 0)");
  assert.equal(rgb(0.627955, 0.257683, 29.2339), "rgb(255 0 0)");
});

test("neighbouring services differ in colour", () => {
  for (const isDark of [true, false]) {
    const colors = Array.from({ length: 12 }, (_, number) => ofService(number, isDark)[2]);
    assert.equal(new Set(colors).size, 12);
    assert.equal(ofStates(isDark).length, 5);
  }
});

test("host names keep both ends", () => {
  const measure = (text) => text.length;
  assert.equal(shortened("node-1", 10, measure), "node-1");
  assert.equal(shortened("worker-eu-west-17", 9, measure), "work…t-17");
  assert.equal(shortened("worker", 0, measure), "…");
});

test("events become sentences", () => {
  const event = (Type, Action, Attributes) => ({ Type, Action, Actor: { ID: "abc", Attributes }, timeNano: 1 });
  const said = (found) => {
    const { name, change } = describe(found);
    return `${name} ${change}`;
  };
  assert.equal(said(event("service", "create", { name: "web" })), "web created");
  assert.equal(said(event("service", "update", { name: "web", "replicas.new": "5" })), "web scaled to 5");
  assert.equal(said(event("service", "update", { name: "web", "updatestate.new": "completed" })), "web update completed");
  assert.equal(said(event("node", "update", { name: "n1", "state.new": "down" })), "n1 is down");
  assert.equal(said(event("secret", "remove", {})), "secret abc removed");
});

test("services say what they do", () => {
  const web = service(0, "web");
  const counts = { running: 8, outdated: 3, waiting: 0, starting: 2 };
  assert.equal(status({ ...web, update: "updating" }, counts), "Updating: 3 left");
  assert.equal(status(web, counts), "2 starting");
  assert.equal(status(web, { ...counts, waiting: 4 }), "4 waiting for a node");
  assert.equal(status(web, { ...counts, starting: 0 }), "");
  assert.equal(status({ ...web, asleep: true }, undefined), "Asleep until a request");
});
