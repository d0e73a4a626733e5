//! The page in headless Chromium, with screenshots: `browser.js DIRECTORY [LINK]`.
//!
//! Without a link it serves the page itself, with made-up clusters and the server's own content security
//! policy. With one it looks at a real dashboard. Environment: WSW_PAGE_TOOLS is the directory with
//! playwright-core, WSW_CHROMIUM the browser if it is not on the search path.

import assert from "node:assert/strict";
import { accessSync, mkdirSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { delimiter, join } from "node:path";
import { fileURLToPath } from "node:url";
import { DONE, NAMES, TASKS } from "../page/frames.js";
import { answers, frame, names, node, problemList, records, service, STARTING, whole } from "./cluster.js";

const [directory = "screenshots", link] = process.argv.slice(2);
const TOKEN = "0123456789abcdef0123456789abcdef";
const READ_ONLY = "fedcba9876543210fedcba9876543210";
const MARKUP = "<img src=x onerror=alert(1)>";
const PHONE = { viewport: { width: 390, height: 844 }, deviceScaleFactor: 3, isMobile: true, hasTouch: true };
const KINDS = { css: "text/css", html: "text/html", js: "text/javascript", svg: "image/svg+xml" };
const page = (name) => fileURLToPath(new URL(`../page/${name}`, import.meta.url));
const { chromium } = createRequire(join(process.env.WSW_PAGE_TOOLS ?? ".", "package.json"))("playwright-core");

/** Returns the content security policy of the dashboard's server. */
function policy() {
  const source = readFileSync(new URL("../src/server.rs", import.meta.url), "utf8");
  const [, text] = /"(default-src[^"]*)"/.exec(source);
  return text.replace(/\\\n\s*/g, "");
}

/** Server with the page and one cluster, which the tests change. */
class Mock {
  constructor() {
    this.cluster = Buffer.alloc(0);
    this.viewers = new Set();
    this.changes = [];
    this.problems = problemList();
    this.server = createServer((request, response) => this.answer(request, response));
  }

  async start() {
    await new Promise((resolve) => {
      this.server.listen(0, "127.0.0.1", resolve);
    });
    return `http://127.0.0.1:${this.server.address().port}/`;
  }

  async answer(request, response) {
    const path = request.url.split("?")[0];
    response.setHeader("content-security-policy", policy());
    if (path === "/login") {
      const parts = await request.toArray();
      const session = [TOKEN, READ_ONLY].indexOf(Buffer.concat(parts).toString()) + 1;
      response.setHeader("set-cookie", `session=${session}; HttpOnly; SameSite=Strict`);
      response.writeHead(session ? 204 : 401).end(session ? "" : '{"message":"This token is not valid."}');
    } else if (!path.startsWith("/api/")) {
      const name = path === "/" ? "index.html" : path.slice(1);
      response.setHeader("content-type", KINDS[name.split(".").pop()]);
      response.end(readFileSync(page(name)));
    } else if (!/session=[12]/.test(request.headers.cookie) || !request.headers["wsw-dashboard"]) {
      response.writeHead(401).end('{"message":"Log in."}');
    } else {
      this.answerPage(path, request, response);
    }
  }

  answerPage(path, request, response) {
    if (path === "/api/picture") {
      response.write(this.cluster);
      this.viewers.add(response);
      // As the daemon does while nothing changes.
      const quiet = setInterval(() => response.write(frame(DONE)), 10_000);
      response.on("close", () => {
        clearInterval(quiet);
        this.viewers.delete(response);
      });
    } else if (path === "/api/events") {
      const nanos = `${Date.now()}000000`;
      const actor = { ID: "x", Attributes: { name: MARKUP, "replicas.new": "12" } };
      const text = JSON.stringify({ Type: "service", Action: "update", Actor: actor });
      response.end(`${text.slice(0, -1)},"timeNano":${nanos}}\n`);
    } else if (path.endsWith("/logs")) {
      for (const [channel, text] of [[1, "listening on :80\n"], [2, `\x1b[31m${MARKUP}\x1b[0m\n`]]) {
        const content = new TextEncoder().encode(`${new Date().toISOString()} com.docker.swarm.task.id=t1 ${text}`);
        const line = frame(channel, content);
        new DataView(line.buffer).setUint32(4, content.length);
        response.write(line);
      }
    } else if (request.method === "POST") {
      this.changes.push(path);
      response.writeHead(204).end();
    } else {
      const session = { readOnly: request.headers.cookie === "session=2" };
      response.end(JSON.stringify({ session, problems: this.problems, ...answers(MARKUP) }[path.split("/").pop()]));
    }
  }

  /** Sends a difference to all viewers. */
  send(...frames) {
    for (const viewer of this.viewers) {
      viewer.write(Buffer.concat([...frames, frame(DONE)]));
    }
  }

  stop() {
    this.server.closeAllConnections();
    this.server.close();
  }
}

/** Finds the browser. */
function browserPath() {
  const directories = (process.env.PATH ?? "").split(delimiter);
  const found = ["chromium", "chromium-browser", "google-chrome"]
    .flatMap((name) => directories.map((place) => join(place, name)))
    .find((path) => {
      try {
        accessSync(path);
        return true;
      } catch {
        return false;
      }
    });
  return process.env.WSW_CHROMIUM ?? found;
}

const browser = await chromium.launch({
  executablePath: browserPath(),
  chromiumSandbox: process.getuid?.() !== 0,
  args: ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const problems = [];

/** The browser's answer when the machine gets a new network interface: it drops all requests. */
const DROPPED = "net::ERR_NETWORK_CHANGED";

/** Opens an address and notes everything that a user would call an error. */
async function open(address, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  const tab = await context.newPage();
  tab.on("pageerror", (error) => problems.push(String(error)));
  tab.on("dialog", (dialog) => {
    problems.push(`dialog: ${dialog.message()}`);
    void dialog.dismiss();
  });
  tab.on("console", (message) => {
    // The browser reports refused logins by itself.
    const isExpected = message.text().includes("401") || message.text().includes(DROPPED);
    if (message.type() === "error" && !isExpected) {
      problems.push(message.text());
    }
  });
  let isDropped = true;
  tab.on("requestfailed", (request) => {
    isDropped ||= request.failure()?.errorText === DROPPED;
  });
  while (isDropped) {
    isDropped = false;
    await tab.goto(address);
  }
  return tab;
}

/** Waits until the canvas shows this number of tasks. */
function shows(tab, tasks) {
  return tab.waitForSelector(`#canvas[data-tasks="${tasks}"]`);
}

function shoot(tab, name) {
  return tab.screenshot({ path: join(directory, `${name}.png`), fullPage: true });
}

const FEW = [
  { ...service(0, "web", 12), stack: "shop", ports: ["8080:80"], routes: ["https://shop.example", "javascript:alert(1)"] },
  { ...service(1, "api", 12), stack: MARKUP, image: MARKUP },
  service(2, MARKUP, 12),
  service(3, "worker", 12),
];

function fewNodes() {
  const nodes = Array.from({ length: 5 }, (_, number) => node(number));
  nodes[3].availability = "drain";
  nodes[4].name = MARKUP;
  return whole({ nodes, services: FEW, tasks: 48 });
}

/** Checks that users' text has become no element, and that the page fits the window's width. */
async function look(tab, name) {
  assert.equal(await tab.locator('img, a[href^="javascript"]').count(), 0, "names stay text");
  assert.ok(!(await tab.textContent("main")).includes("\x1b"), "no escape sequence is shown");
  assert.ok(await tab.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} fits`);
  await shoot(tab, name);
}

function button(tab, name) {
  return tab.getByRole("button", { name, exact: true });
}

async function logIn(mock, address) {
  mock.cluster = fewNodes();
  const tab = await open(address);
  await tab.fill("#token", "wrong");
  await tab.press("#token", "Enter");
  await tab.waitForSelector("#refusal:not(:empty)");
  await shoot(tab, "login");
  const refused = tab.waitForResponse("**/api/picture");
  await tab.keyboard.press("Escape");
  await refused;
  await tab.fill("#token", TOKEN);
  await tab.press("#token", "Enter");
  await shows(tab, 48);
  await tab.context().close();
}

async function useSmallCluster(mock, address) {
  mock.cluster = fewNodes();
  const tab = await open(`${address}#${TOKEN}`);
  await shows(tab, 48);
  assert.equal(tab.url(), address, "the token leaves the address");
  await tab.getByText("No problems.").waitFor();
  await tab.getByText("leader").waitFor();
  for (const text of ["no backup", "60 days left", "Receivers: phone", "shop: release 1 is complete", "0123456", "drift:"]) {
    await tab.getByText(text).waitFor();
  }
  await look(tab, "small");
  mock.problems = problemList([["backup", "shop_db", "backup failed", MARKUP]]);
  await tab.locator("#services").getByText("backup failed").waitFor();
  await tab.getByText("sent to phone").waitFor();
  mock.problems = problemList();

  const updating = Array.from({ length: 12 }, (_, at) => {
    const number = at * 4;
    const place = { number, node: number % 5, service: 0, slot: at + 1 };
    return { ...place, isOutdated: at > 6, state: at === 6 ? STARTING : undefined };
  });
  mock.send(frame(NAMES, names({ services: [{ ...FEW[0], update: "updating" }] })), frame(TASKS, records(updating)));
  await tab.getByText("updating: 5 left").waitFor();
  mock.send(frame(NAMES, names({ services: [{ ...FEW[0], update: "updating", problem: ["crashing", `exit 1 ${MARKUP}`] }] })));
  mock.problems = problemList([["service", "web", "crashing", `exit 1 ${MARKUP}`]]);
  await tab.locator(".problem").getByText(`exit 1 ${MARKUP}`).waitFor();
  assert.equal(await tab.title(), "(1) wsw");
  await look(tab, "problem");

  // With the keyboard alone: to the problem, through its log, and back.
  await tab.keyboard.type("j");
  await tab.keyboard.press("Enter");
  await tab.getByText("Read its log.").waitFor();
  await tab.getByText("listening on :80").waitFor();
  await tab.getByText("wsw exec -it web.1 sh").waitFor();
  await tab.getByText("Releases of the stack").waitFor();
  await look(tab, "service");
  await tab.keyboard.type("/ONERROR");
  await tab.getByText("1 of 2 lines").waitFor();
  const shared = tab.url();
  assert.equal(shared, `${address}#/services/web?q=ONERROR`);
  await tab.reload();
  await tab.locator("#log mark").getByText("onerror").waitFor();
  await tab.keyboard.press("Escape");
  await tab.waitForSelector("#canvas");
  await tab.keyboard.type("/work");
  await tab.locator("#services").getByText("api").waitFor({ state: "hidden" });
  await tab.keyboard.press("Enter");
  await tab.waitForURL("**/services/worker");

  await tab.goto(`${address}#/`);
  await tab.waitForSelector("#canvas");
  await tab.focus("#canvas");
  await tab.keyboard.press("ArrowRight");
  await tab.keyboard.press("ArrowRight");
  assert.match(await tab.textContent("#spoken"), /^web.* on .*: running/);
  await tab.keyboard.press("Enter");
  await tab.waitForURL(/services\/web\?task=\w{25}$/);
  await tab.context().close();
}

async function changeThings(mock, address) {
  mock.cluster = fewNodes();
  const tab = await open(`${address}#${TOKEN}`, { permissions: ["clipboard-read", "clipboard-write"] });
  await tab.getByRole("link", { name: "web" }).first().click();
  await button(tab, "wsw exec -it web.1 sh").click();
  await tab.getByText("Copied").waitFor();
  assert.equal(await tab.evaluate(() => navigator.clipboard.readText()), "wsw exec -it web.1 sh");
  await button(tab, "Restart").click();
  await button(tab, "Cancel").click();
  for (const verb of ["Scale", "Restart", "Roll back", "Drain"]) {
    if (verb === "Drain") {
      await tab.getByRole("link", { name: "node-1" }).first().click();
      await tab.getByText("Tasks here").waitFor();
      await look(tab, "node");
    }
    await button(tab, verb).click();
    if (verb === "Scale") {
      await tab.fill("#replicas", "20");
      await shoot(tab, "scale");
    }
    if (verb === "Roll back") {
      assert.ok((await tab.textContent("#effect")).endsWith(`app:0. This changes: environment ${MARKUP}.`));
    }
    await tab.click("#confirmed");
    await tab.getByText(new RegExp(`${verb} .*: accepted`)).waitFor();
  }
  const ofService = ["replicas/20", "restart", "rollback"].map((action) => `/api/services/${FEW[0].id}/${action}`);
  assert.deepEqual(mock.changes, [...ofService, "/api/nodes/node0/drain"]);
  await tab.context().close();
}

async function lookOnAPhone(mock, address) {
  mock.cluster = fewNodes();
  const tab = await open(`${address}#${READ_ONLY}`, PHONE);
  await tab.waitForSelector("#read-only");
  await tab.waitForSelector(".problem");
  await look(tab, "phone");
  await tab.getByRole("link", { name: "web" }).first().tap();
  await tab.getByText("listening on :80").waitFor();
  assert.equal(await tab.locator("main .actions button").count(), 0, "a viewer is offered no change");
  await look(tab, "phone-service");
  const isCutOff = (box) => box.scrollWidth > box.clientWidth;
  assert.ok(!(await tab.locator(".scrolls").evaluate(isCutOff)), "the table of tasks fits");
  mock.problems = problemList();
  await tab.context().close();
}

/** Colours of the page and of lines in its picture. */
const COLORS = {
  light: { background: "rgb(245, 246, 247)", line: [223, 225, 228] },
  dark: { background: "rgb(20, 22, 26)", line: [47, 52, 60] },
};

/** Frames in which the page has to show another theme. */
const MAX_FRAMES = 60;

/** Waits until the page and its picture have the colours of a theme. */
async function showsTheme(tab, theme) {
  const isShown = await tab.evaluate(
    async ({ background, line: [red, green, blue], frames }) => {
      const canvas = document.getElementById("canvas");
      for (let left = frames; left > 0; left -= 1) {
        await new Promise((resolve) => {
          requestAnimationFrame(resolve);
        });
        const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
        const isDrawn = data.some((value, at) => {
          return at % 4 === 0 && value === red && data[at + 1] === green && data[at + 2] === blue;
        });
        if (isDrawn && getComputedStyle(document.body).backgroundColor === background) {
          return true;
        }
      }
      return false;
    },
    { ...COLORS[theme], frames: MAX_FRAMES },
  );
  assert.ok(isShown, `the page is ${theme}`);
}

async function chooseTheme(mock, address) {
  mock.cluster = fewNodes();
  for (const [system, other] of [["light", "dark"], ["dark", "light"]]) {
    const tab = await open(`${address}#${TOKEN}`, { colorScheme: system });
    await shows(tab, 48);
    await showsTheme(tab, system);
    for (const theme of ["light", "dark", system]) {
      await tab.click("#theme");
      await showsTheme(tab, theme);
    }
    await tab.emulateMedia({ colorScheme: other });
    await showsTheme(tab, other);
    await tab.context().close();
  }
}

/** Holds the modules back, so that the page is painted without them. */
async function keepTheme(mock, address) {
  mock.cluster = fewNodes();
  const tab = await open(`${address}#${TOKEN}`, { colorScheme: "light" });
  await shows(tab, 48);
  await tab.click("#theme");
  await tab.click("#theme");
  await showsTheme(tab, "dark");
  let release = () => {};
  const released = new Promise((resolve) => {
    release = resolve;
  });
  await tab.route("**/app.js", async (route) => {
    await released;
    await route.continue();
  });
  await tab.reload({ waitUntil: "commit" });
  await tab.waitForSelector("h1");
  const background = await tab.evaluate(() => getComputedStyle(document.body).backgroundColor);
  assert.equal(background, COLORS.dark.background, "the stored theme needs no module");
  release();
  await shows(tab, 48);
  await showsTheme(tab, "dark");
  await tab.context().close();
}

async function useLargeCluster(mock, address) {
  const nodes = Array.from({ length: 1000 }, (_, number) => node(number));
  const services = Array.from({ length: 20 }, (_, number) => service(number, undefined, 2500));
  mock.cluster = whole({ nodes, services, tasks: 50_000 });
  const views = {
    "large-light": { colorScheme: "light" },
    "large-dark": { colorScheme: "dark" },
    "large-phone": PHONE,
  };
  for (const [name, options] of Object.entries(views)) {
    const tab = await open(`${address}#${TOKEN}`, options);
    await shows(tab, 50_000);
    const painted = await tab.evaluate(() => performance.now());
    const redrawn = await redraw(mock, tab);
    console.log(`${name}: all tasks drawn after ${Math.round(painted)} ms, 10,000 changed tasks redrawn in ${redrawn} ms`);
    await shoot(tab, name);
    await tab.context().close();
  }
}

/** Changes 10,000 tasks, and returns the time until the page has drawn them. */
async function redraw(mock, tab) {
  const changed = Array.from({ length: 10_000 }, (_, number) => {
    return { number, node: number % 1000, service: number % 20, slot: 1, isOutdated: true };
  });
  changed.push({ number: 50_000, node: 0, service: 0, slot: 9999 });
  const difference = frame(TASKS, records(changed));
  // The page notes the time: a wait from outside polls, and would add its interval.
  await tab.evaluate(() => {
    const canvas = document.getElementById("canvas");
    const note = () => {
      canvas.dataset.drawnAt ??= String(Date.now());
    };
    const observer = new MutationObserver(() => canvas.dataset.tasks === "50001" && note());
    observer.observe(canvas, { attributeFilter: ["data-tasks"] });
  });
  const start = Date.now();
  mock.send(difference);
  await shows(tab, 50_001);
  return Number(await tab.getAttribute("#canvas", "data-drawn-at")) - start;
}

mkdirSync(directory, { recursive: true });
const mock = new Mock();
try {
  if (link) {
    const tab = await open(link);
    await tab.waitForSelector('#canvas[data-tasks]:not([data-tasks="0"])');
    assert.ok(!tab.url().includes("#"), "the token leaves the address");
    await tab.getByText("leader ·").waitFor();
    await tab.waitForSelector(".problem, .calm");
    await look(tab, "daemon");
    const phone = await open(link, PHONE);
    await phone.waitForSelector(".problem, .calm");
    await phone.getByText("leader").first().waitFor();
    await look(phone, "daemon-phone");
    await tab.locator("#services a.name").first().click();
    await tab.getByText("Runs as").waitFor();
    await look(tab, "daemon-service");
  } else {
    const address = await mock.start();
    await logIn(mock, address);
    await useSmallCluster(mock, address);
    await changeThings(mock, address);
    await lookOnAPhone(mock, address);
    await chooseTheme(mock, address);
    await keepTheme(mock, address);
    await useLargeCluster(mock, address);
  }
  assert.deepEqual(problems, []);
  console.log(`screenshots: ${directory}`);
} finally {
  await browser.close();
  mock.stop();
}
