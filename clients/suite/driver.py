"""Makes the calls of cases.json with the Python client, or with quorate.aio if the argument is "aio"."""

import asyncio
import inspect
import sys
from typing import Any, AsyncIterator, List
from urllib.parse import quote, unquote_to_bytes

import quorate


async def result(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


async def each(items: Any) -> AsyncIterator[Any]:
    if hasattr(items, "__aiter__"):
        async for item in items:
            yield item
    else:
        for item in items:
            yield item


class Driver:
    db: Any = None
    lock: Any = None

    def __init__(self, client: Any) -> None:
        self.client = client

    async def close(self) -> None:
        if self.db:
            await result(self.db.close())

    async def call(self, name: str, args: List[bytes]) -> List[Any]:
        db, key = self.db, args[0]
        if name == "connect":
            await self.close()
            self.db = self.client([url.decode() for url in args[1:]], timeout=int(args[0]) / 1000)
            return []
        if name == "get":
            item = await result(db.get(key))
            return [item.value, item.version]
        if name == "put":
            return [await result(db.put(key, args[1], if_match=int(args[2]) if args[2:] else None))]
        if name == "add":
            return [await result(db.add(key, int(args[1])))]
        if name == "create":
            ops = [{"op": "put", "key": key, "value": "v", "if_absent": True} for key in args]
            return [(await result(db.txn(ops))).version]
        if name == "scan":
            return [word async for item in each(db.scan(prefix=key, page=2)) for word in (item.key, item.version)]
        if name == "lock":
            self.lock = await result(db.lock(key, ttl="1h"))
            return [self.lock.version]
        if name == "locked-put":
            return [await result(self.lock.put(key, args[1]))]
        words, state = [], name == "state"
        async for changes, _ in each(db.watch(None if state else int(args[1]), prefix=key, initial=state)):
            words += [word for change in changes for word in (change["key"], change["version"])]
            if state or len(words) >= 2 * int(args[2]):
                break
        return words


async def main() -> None:
    if sys.argv[1:] == ["aio"]:
        from quorate import aio
        driver = Driver(aio.Client)
    else:
        driver = Driver(quorate.Client)
    for line in sys.stdin:
        name, *args = line.split()
        try:
            words = ["ok", *await driver.call(name, [unquote_to_bytes(arg) for arg in args])]
        except quorate.Error as e:
            words = ["error", e.code, e.outcome]
        print(*(quote(word) if isinstance(word, bytes) else word for word in words), flush=True)
    await driver.close()


asyncio.run(main())
