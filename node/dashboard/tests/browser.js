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
import { FAILED, frame, names, node, records, service, STARTING, whole } from "./cluster.js";

const [directory = "screenshots", link] = process.argv.slice(2);
const TOKEN = "0123456789abcdef0123456789abcdef";
const MARKUP = "<img src=x onerror=alert(1)>";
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
    this.scaled = [];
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
      const isRight = Buffer.concat(parts).toString() === TOKEN;
      response.setHeader("set-cookie", isRight ? "session=1; HttpOnly; SameSite=Strict" : "session=0");
      response.writeHead(isRight ? 204 : 401).end(isRight ? "" : '{"message":"This token is not valid."}');
    } else if (!path.startsWith("/api/")) {
      const name = path === "/" ? "index.html" : path.slice(1);
      response.setHeader("content-type", KINDS[name.split(".").pop()]);
      response.end(readFileSync(page(name)));
    } else if (request.headers.cookie !== "session=1" || !request.headers["wsw-dashboard"]) {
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
      for (const [channel, text] of [[1, "listening on :80\n"], [2, `${MARKUP}\n`]]) {
        const line = frame(channel, new TextEncoder().encode(text));
        new DataView(line.buffer).setUint32(4, text.length);
        response.write(line);
      }
    } else if (request.method === "POST") {
      this.scaled.push(path);
      response.writeHead(204).end();
    } else {
      response.end(JSON.stringify({ Spec: { ContainerSpec: { Image: "app:1" } }, Status: {} }));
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
  return tab.screenshot({ path: join(directory, `${name}.png`) });
}

const FEW = [
  service(0, "web", 12),
  service(1, "api", 12),
  service(2, MARKUP, 12),
  service(3, "worker", 12),
];

function fewNodes() {
  const nodes = Array.from({ length: 5 }, (_, number) => node(number));
  nodes[3].availability = "drain";
  return whole({ nodes, services: FEW, tasks: 48 });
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
  await tab.getByText(MARKUP, { exact: true }).waitFor();
  assert.equal(await tab.locator("img").count(), 0, "names stay text");
  await shoot(tab, "small");

  const updating = Array.from({ length: 12 }, (_, at) => {
    const number = at * 4;
    const place = { number, node: number % 5, service: 0, slot: at + 1 };
    return { ...place, isOutdated: at > 6, state: at === 6 ? STARTING : undefined };
  });
  mock.send(frame(NAMES, names({ services: [{ ...FEW[0], update: "updating" }] })), frame(TASKS, records(updating)));
  await tab.getByText("Updating: 5 left").waitFor();
  await shoot(tab, "update");

  await tab.getByRole("button", { name: /^web/ }).click();
  await tab.fill("input[name=replicas]", "20");
  await tab.getByRole("button", { name: "Scale", exact: true }).click();
  await tab.getByText("Scaled to 20.").waitFor();
  assert.deepEqual(mock.scaled, [`/api/services/${FEW[0].id}/replicas/20`]);
  await shoot(tab, "scale");

  await tab.focus("#canvas");
  await tab.keyboard.press("ArrowRight");
  await tab.keyboard.press("ArrowRight");
  assert.match(await tab.textContent("#spoken"), /on node-1: running/);
  await tab.keyboard.press("Enter");
  await tab.getByText("listening on :80").waitFor();
  await shoot(tab, "task");
  const opened = { number: 20, service: 0, slot: 6 };
  mock.send(frame(TASKS, records([{ ...opened, node: 0, state: FAILED }, { ...opened, node: 1, id: 99 }])));
  await tab.getByText("on node-1 · ended · app:1").waitFor();
  await tab.keyboard.press("Escape");
  await tab.waitForSelector("#task", { state: "hidden" });
  await tab.context().close();
}

/** Colours of the page and of lines in its picture. */
const COLORS = {
  light: { background: "rgb(251, 251, 250)", line: [223, 225, 228] },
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
    phone: { viewport: { width: 390, height: 844 }, deviceScaleFactor: 3, isMobile: true, hasTouch: true },
  };
  for (const [name, options] of Object.entries(views)) {
    const tab = await open(`${address}#${TOKEN}`, options);
    await shows(tab, 50_000);
    const painted = await tab.evaluate(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime);
    const redrawn = await redraw(mock, tab);
    console.log(`${name}: first paint ${Math.round(painted)} ms, 10,000 changed tasks redrawn in ${redrawn} ms`);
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
  const start = performance.now();
  mock.send(frame(TASKS, records(changed)));
  await shows(tab, 50_001);
  return Math.round(performance.now() - start);
}

mkdirSync(directory, { recursive: true });
const mock = new Mock();
try {
  if (link) {
    const tab = await open(link);
    await tab.waitForSelector('#canvas[data-tasks]:not([data-tasks="0"])');
    assert.ok(!tab.url().includes("#"), "the token leaves the address");
    await shoot(tab, "daemon");
  } else {
    const address = await mock.start();
    await logIn(mock, address);
    await useSmallCluster(mock, address);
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
