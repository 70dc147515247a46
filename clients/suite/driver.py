"""Makes the calls of cases.json with the Python client, or with quorate.aio if the argument is "aio"."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import sys
from typing import Any, AsyncIterator, List, Optional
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
    repeat: Any = None

    def __init__(self, client: Any) -> None:
        self.client = client

    async def close(self) -> None:
        if self.db:
            await result(self.db.close())

    async def batch(self, keys: List[bytes], idempotency_key: Optional[str] = None) -> List[Any]:
        ops = [{"op": "add", "key": key, "delta": 1} for key in keys]
        results = await result(self.db.batch(ops, idempotency_key=idempotency_key))
        errors = [got for got in results if isinstance(got, quorate.Error)]
        self.repeat = lambda: self.batch(keys, errors[0].idempotency_key)
        return [got.outcome if got in errors else got["value"] for got in results]

    async def append(self, args: List[bytes], idempotency_key: Optional[str] = None) -> List[Any]:
        def writes(item: Optional[quorate.Item]) -> List[Any]:
            claims = [{"op": "put", "key": key, "value": "", "if_absent": True} for key in args[2:]]
            return [{"op": "put", "key": args[0], "value": (item.value if item else b"") + args[1]}, *claims]

        def blocking(get: Any) -> List[Any]:
            with contextlib.suppress(quorate.Error):
                return writes(get(args[0]))
            return writes(None)

        async def awaiting(get: Any) -> List[Any]:
            with contextlib.suppress(quorate.Error):
                return writes(await get(args[0]))
            return writes(None)

        try:
            decide = blocking if self.client is quorate.Client else awaiting
            await result(self.db.transact(decide, idempotency_key=idempotency_key))
        except quorate.Error as e:
            idempotency_key = e.idempotency_key
            self.repeat = lambda: self.append(args, idempotency_key)
            raise
        return []

    async def delete_range(self, args: List[bytes]) -> List[Any]:
        return [await result(self.db.delete_range(start=args[0], end=args[1] if args[1:] else None))]

    async def folders(self, args: List[bytes]) -> List[Any]:
        names = []
        async for page in each(self.db.pages(prefix=args[0], delimiter="/", page=1)):
            names += [item.key for item in page.items] + page.common_prefixes
        return names

    async def copy_json(self, args: List[bytes]) -> List[Any]:
        value = await result(self.db.get_json(args[0]))
        if value is None:
            return ["missing"]
        await result(self.db.put_json(args[1], value))
        return [(await result(self.db.find(args[1]))).content_type]

    async def burst(self, args: List[bytes]) -> List[Any]:
        with concurrent.futures.ThreadPoolExecutor(int(args[1])) as pool:
            await asyncio.gather(*map(result, pool.map(self.db.add, args[:1] * int(args[1]))))
        return []

    async def outage(self, args: List[bytes]) -> List[Any]:
        waited = None
        async for got in each(self.db.watch(int(args[1]), prefix=args[0])):
            if waited and not got.waiting:
                break
            waited = got.waiting
        return []

    async def call(self, name: str, args: List[bytes]) -> List[Any]:
        if name == "repeat":
            return await self.repeat()
        if name in ("batch", "append", "delete-range", "folders", "copy-json", "burst", "outage"):
            return await getattr(self, name.replace("-", "_"))(args)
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
            self.lock = await result(db.lock(key, ttl="1h", wait=int(args[1]) / 1000 if args[1:] else 0))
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
        except ValueError:
            words = ["error", "invalid", "not-applied"]
        print(*(quote(word) if isinstance(word, bytes) else word for word in words), flush=True)
    await driver.close()


asyncio.run(main())
