//! Tests of colours and of texts on the page.

import assert from "node:assert/strict";
import { test } from "node:test";
import { describe } from "../page/activity.js";
import { ofService, ofStates, rgb } from "../page/colors.js";
import { address, bytes, harmless, placeOf, quoted } from "../page/format.js";
import { matches, parse } from "../page/logs.js";
import { shortened } from "../page/painter.js";
import { outline } from "../page/plots.js";
import { status } from "../page/services.js";
import { service } from "./cluster.js";

test("colours are converted from OKLCH", () => {
  assert.equal(rgb(1, 0, 0), "rgb(255 255 255)");
  assert.equal(rgb(0, 0, 0), "rgb(0 0 0)");
  assert.equal(rgb(0.627955, 0.257683, 29.2339), "rgb(255 0 0)");
});

test("a dozen services are easy to tell apart", () => {
  for (const isDark of [true, false]) {
    const colors = Array.from({ length: 12 }, (_, number) => ofService(number, isDark)[2].match(/\d+/g).map(Number));
    for (const [at, one] of colors.entries()) {
      for (const other of colors.slice(at + 1)) {
        assert.ok(Math.hypot(...one.map((part, index) => part - other[index])) > 60, `${one} and ${other}`);
      }
    }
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
  const updating = { ...web, update: "updating" };
  assert.deepEqual(status(updating, counts), ["updating: 3 left", "busy"]);
  assert.deepEqual(status({ ...updating, problem: ["no node", ""] }, counts), ["no node", "bad"]);
  assert.deepEqual(status({ ...web, problem: ["crashing", ""] }, counts), ["crashing", "bad"]);
  assert.deepEqual(status(web, counts), ["2 starting", "busy"]);
  assert.deepEqual(status(web, { ...counts, starting: 0 }), ["running", "good"]);
  assert.deepEqual(status({ ...web, asleep: true }, undefined), ["asleep", ""]);
});

test("text of users controls neither the page nor a shell", () => {
  assert.equal(harmless("\x1b[1;31mred\x1b[0m\x1b]0;title\x07\u202eb\n"), "red b");
  assert.equal(quoted("web.1"), "web.1");
  assert.equal(quoted("web.a';reboot"), "'web.a'\\'';reboot'");
  assert.deepEqual(matches("a (B) c", "(b"), ["a ", "(B", ") c"]);
});

test("addresses lead back to their places", () => {
  for (const name of ["web", "a b+c/d?e#f%", "ü"]) {
    const { kind, name: found, query } = placeOf(address("stacks", name, { q: name, task: "" }));
    assert.deepEqual([kind, found, [...query]], ["stacks", name, [["q", name]]]);
  }
  assert.deepEqual(["", "#x", "#/other/x"].map((hash) => placeOf(hash).kind), ["", "", ""]);
  assert.equal(placeOf("#/services/%").name, "%");
});

test("log lines name their task", () => {
  const line = parse("2026-01-02T03:04:05.000000001Z com.docker.swarm.task.id=abc,x=y two words\n", true);
  assert.deepEqual(line, { time: "2026-01-02T03:04:05.000000001Z", task: "abc", text: "two words", isError: true });
  assert.equal(parse("no time", false).text, "no time");
});

test("plots leave gaps empty", () => {
  assert.equal(outline([1, 2, undefined, 0], 2).line, "M0.00 50.00H25.00V0.00H50.00M75.00 100.00H100.00");
  assert.deepEqual([0, 1536, 2 ** 60].map(bytes), ["0 B", "1.5 KiB", "1,048,576 TiB"]);
});
