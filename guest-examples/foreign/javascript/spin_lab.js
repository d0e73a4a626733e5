// A component of Spin's JavaScript SDK. guest-examples/spin-lab describes its paths.
import * as Kv from "./sdk/lib/keyValue.js";
import * as Postgres from "./sdk/lib/postgres.js";
import * as Redis from "./sdk/lib/redis.js";
import * as Sqlite from "./sdk/lib/sqlite.js";
import * as Variables from "./sdk/lib/variables.js";

const firstColumn = ({ rows }) => rows.map((row) => Object.values(row)[0]).join(",");

const actions = {
  variable: (name) => Variables.get(name),
  put(argument) {
    const [key, value] = argument.split(" ");
    const store = Kv.openDefault();
    store.set(key, value);
    return `${store.get(key).length} ${store.getKeys().sort().join(",")}`;
  },
  sqlite: (statement) => firstColumn(Sqlite.openDefault().execute(statement, [])),
  postgres: (statement) => firstColumn(Postgres.open(Variables.get("postgres")).query(statement, [{ tag: "int32", val: 7 }])),
  redis: (key) => String(Redis.open(Variables.get("redis")).incr(key)),
  async fetch(argument) {
    const [url, body] = argument.split(" ");
    return (await fetch(url, { method: "POST", body })).text();
  },
};

async function respond(request) {
  return new Response(await actions[request.url.split("/").pop()](await request.text()));
}

addEventListener("fetch", (event) => event.respondWith(respond(event.request)));
