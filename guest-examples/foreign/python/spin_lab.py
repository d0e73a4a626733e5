"""A component of Spin's Python SDK. guest-examples/spin-lab describes its paths."""

from pathlib import Path

from spin_sdk import http, key_value, postgres, redis, sqlite, util, variables
from spin_sdk.wit.imports import fermyon_spin_llm_2_0_0 as llm


async def put(key: str, value: str) -> str:
    with await key_value.open_default() as store:
        await store.set(key, value.encode())
        size = len(await store.get(key) or b"")
        return f"{size} {','.join(sorted(await util.collect(await store.get_keys())))}"


async def act(action: str, argument: str) -> str:
    first, _, rest = argument.partition(" ")
    match action:
        case "variable":
            return await variables.get(first)
        case "file":
            return Path(first).read_text()
        case "put":
            return await put(first, rest)
        case "sqlite":
            with await sqlite.Connection.open_default() as database:
                _, rows, end = await database.execute(argument, [])
                return ",".join(row.values[0].value for row in await util.collect((rows, end)))
        case "postgres":
            with await postgres.Connection.open(await variables.get("postgres")) as server:
                _, rows, end = await server.query(argument, [postgres.pg.ParameterValue_Int32(7)])
                return ",".join(row[0].value for row in await util.collect((rows, end)))
        case "redis":
            with await redis.open(await variables.get("redis")) as cache:
                return str(await cache.incr(first))
        case "fetch":
            response = await http.send(http.Request("POST", first, {}, rest.encode()))
            return (response.body or b"").decode()
        case _:
            return llm.infer("any", argument, None).text


class HttpHandler(http.Handler):
    async def handle_request(self, request: http.Request) -> http.Response:
        text = await act(request.uri.rpartition("/")[2], (request.body or b"").decode())
        return http.Response(200, {}, text.encode())
