"""Tests of quorate.aio against the nodes that the QUORATE_* variables name. test/blackbox runs them."""

import asyncio
import contextlib
import io
import pathlib
import re
import unittest

import quorate
from quorate import aio


class Test(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)  # it records a stack for each task
        self.db = aio.Client(timeout=60)
        self.addAsyncCleanup(self.db.close)
        await self.db.delete_range(prefix="aio/")

    async def test_items_are_those_of_the_blocking_client(self):
        await self.db.put("aio/plain", b"\xff")
        await self.db.put("aio/typed", "", content_type="text/x", ttl="1h")
        with quorate.Client(timeout=60) as blocking:
            for key in "aio/plain", "aio/typed":
                self.assertEqual(await self.db.get(key), blocking.get(key))
        with self.assertRaisesRegex(TypeError, "value: want str or bytes, not int"):
            await self.db.put("aio/n", 5)

    async def test_waits_do_not_block_other_calls(self):
        count = 2 * aio._CONNECTIONS
        waits = [asyncio.create_task(self.db.get("aio/go", wait=60)) for _ in range(aio._CONNECTIONS)]
        sums = await asyncio.gather(*(self.db.add("aio/n") for _ in range(count)))
        self.assertEqual(sorted(sums), list(range(1, count + 1)))
        await self.db.put("aio/go", "now")
        self.assertEqual({item.value for item in await asyncio.gather(*waits)}, {b"now"})

    async def test_cancelling_ends_a_wait(self):
        async with self.db.lock("aio/lock", ttl="1h"):
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(asyncio.create_task(self.db.lock("aio/lock", wait="1h")), 0.1)

    async def test_large_state(self):
        await self.db.put("aio/large", b"x" * (1 << 20))
        async for changes, _ in self.db.watch(prefix="aio/", initial=True):
            self.assertEqual([len(change["value"]) for change in changes], [1 << 20])
            break

    async def test_transact(self):
        async def double(get):
            item = await get("aio/n")
            yield {"op": "put", "key": "aio/n", "value": str(2 * int(item.value))}

        await self.db.put("aio/n", "1")
        await asyncio.gather(*(self.db.transact(double) for _ in range(5)))
        self.assertEqual((await self.db.get("aio/n")).value, b"32")

    async def test_lock_is_renewed_until_it_is_lost(self):
        with self.assertRaisesRegex(quorate.FenceLost, "before it was released"):
            async with self.db.lock("aio/lock", ttl=6) as lock:
                expires = (await self.db.get("aio/lock")).expires
                while (await self.db.get("aio/lock")).expires == expires:
                    await asyncio.sleep(0.1)
                await self.db.delete("aio/lock")
                await asyncio.wait_for(lock.lost.wait(), 60)

    async def test_closing_the_client_ends_renewals(self):
        lock = await self.db.lock("aio/lock", ttl="1h")
        await self.db.close()
        self.assertFalse(lock.held)

    async def test_lease(self):
        await self.db.set_keyspace("leased")
        async with self.db.lease("leased", "1h") as lease:
            await self.db.put("leased/k", "v", lease=lease.id)
            self.assertEqual([found["keys"] async for found in self.db.leases("leased")], [1])
        with self.assertRaises(quorate.NotFound):
            await self.db.get("leased/k")


class TestDocumentation(unittest.TestCase):
    def test_examples(self):
        page = pathlib.Path(__file__).parents[2].joinpath("docs", "python-asyncio.md").read_text("utf-8")
        code, printed = "\n".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL)), io.StringIO()
        with contextlib.redirect_stdout(printed):
            exec(code, {})
        self.assertEqual(printed.getvalue().splitlines(), re.findall(r"print\(.*\)  # (.*)", code))
        self.assertEqual(len(printed.getvalue().splitlines()), 3)
