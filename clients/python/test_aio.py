"""Tests of quorate.aio against the nodes that the QUORATE_* variables name. test/blackbox runs them."""

import asyncio
import contextlib
import io
import pathlib
import re
import unittest

import quorate
import test_failures
from quorate import _transport, aio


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
        count = 2 * _transport.CALLS_PER_NODE
        waits = [asyncio.create_task(self.db.get("aio/go", wait=60)) for _ in range(_transport.CALLS_PER_NODE)]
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

    async def test_close_ends_calls(self):
        await self.db.put("aio/lock", "another holder")
        calls = [asyncio.ensure_future(call) for call in
                 (self.db.lock("aio/lock", wait="1h"), self.db.get("aio/none", wait=60))]
        await self.db.get("aio/lock")
        await self.db.close()
        for call in *calls, self.db.get("aio/lock"), self.db.watch().__anext__():
            with self.assertRaisesRegex(quorate.Error, "closed"):
                await call
        async with self.db:
            await self.db.get("aio/lock")

    async def test_watch_survives_a_timeout(self):
        watch, changes = self.db.watch(prefix="aio/", initial=True), []
        await watch.__anext__()
        with self.assertRaises(asyncio.TimeoutError):
            while True:
                await asyncio.wait_for(watch.__anext__(), 0.01)
        await self.db.put("aio/k", "v")
        while not changes:
            changes, _ = await watch.__anext__()
        await watch.aclose()
        self.assertEqual([got async for got in watch], [])

    async def test_transact_does_not_commit_without_a_cancelled_read(self):
        async def impatient(get):
            read = asyncio.ensure_future(get("aio/n"))
            await asyncio.sleep(0)
            return [{"op": "put", "key": "aio/n", "json": (0 if read.cancel() else read.result().json()) + 10}]

        await self.db.put_json("aio/n", 100)
        for _ in range(2):
            await self.db.transact(impatient, idempotency_key="once")
        async with aio.Client(timeout=60) as other:
            with self.assertRaises(quorate.OutcomeUnknown):
                await other.transact(impatient, idempotency_key="once")
        self.assertEqual(await self.db.get_json("aio/n"), 110)

    async def test_lease(self):
        await self.db.set_keyspace("leased")
        async with self.db.lease("leased", "1h") as lease:
            await self.db.put("leased/k", "v", lease=lease.id)
            self.assertEqual([found["keys"] async for found in self.db.leases("leased")], [1])
        with self.assertRaises(quorate.NotFound):
            await self.db.get("leased/k")


class TestFailures(test_failures.Scripted, unittest.IsolatedAsyncioTestCase):
    async def test_each_address_is_an_endpoint(self):
        url = self.named(lambda r: r.refuse(503, "unavailable"), lambda r: r.answer(r.headers["Host"]))
        async with aio.Client(url, timeout=60) as db:
            self.assertEqual([await db.get_json("k") for _ in range(5)], [url] * 5)

    @unittest.skipUnless(hasattr(asyncio, "timeout"), "needs Python 3.11")
    async def test_attempts_do_not_cancel_the_caller(self):
        async with aio.Client(self.node(test_failures.Node.hang).url, timeout=0.3) as db:
            with self.assertRaises(quorate.Unavailable):
                await db.get("k")
        self.assertEqual(asyncio.current_task().cancelling(), 0)

    async def test_cancelled_lock_is_released(self):
        loop = asyncio.get_running_loop()
        node = self.node(lambda r: (loop.call_soon_threadsafe(task.cancel), r.hang()), test_failures.Node.answer)
        async with aio.Client(node.url, timeout=60) as db:
            task = asyncio.ensure_future(db.lock("k"))
            await asyncio.wait([task])
        self.assertEqual([request.command for request in node.requests], ["PUT", "PUT", "DELETE"])


class TestDocumentation(unittest.TestCase):
    def test_examples(self):
        page = pathlib.Path(__file__).parents[2].joinpath("docs", "python-asyncio.md").read_text("utf-8")
        code, printed = "\n".join(re.findall(r"```python\n(.*?)```", page, re.DOTALL)), io.StringIO()
        with contextlib.redirect_stdout(printed):
            exec(code, {})
        self.assertEqual(printed.getvalue().splitlines(), re.findall(r"print\(.*\)  # (.*)", code))
        self.assertEqual(len(printed.getvalue().splitlines()), 3)
