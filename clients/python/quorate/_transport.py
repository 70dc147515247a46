"""The I/O of quorate.aio: connections, the queue for them, and the tasks that a client owns."""

import asyncio
import collections
import contextlib
import http.client
import math
import socket
import time
import types
from typing import Any, Callable, Coroutine, Deque, Dict, Generator, List, Optional, Set

import quorate
from quorate import Conflict, Error

try:
    import aiohttp
    import aiohttp.abc
    import yarl
except ImportError as e:
    raise ImportError("quorate.aio needs aiohttp: pip install aiohttp") from e

_core: Any = quorate  # its stubs leave out the private parts that both clients share
Steps = Generator[Any, Any, Any]
CALLS_PER_NODE, CALLS_MAX = 128, 512  # at once, apart from waits and renewals


class Turns:
    """Bounds the calls that use a connection. Time in its queue counts only while the cluster serves no call."""

    def __init__(self, count: int) -> None:
        self.free, self.served = count, -math.inf
        self.queue: Deque["asyncio.Future[None]"] = collections.deque()

    async def take(self) -> float:
        """Returns the time from which the call's timeout counts. It needs no timer: the calls ahead end sooner."""
        began = time.monotonic()
        if self.free:
            self.free -= 1
            return began
        turn = asyncio.get_running_loop().create_future()
        self.queue.append(turn)
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self.release()
            raise
        return max(began, self.served)

    def release(self) -> None:
        while self.queue:
            turn = self.queue.popleft()
            if not turn.cancelled():
                return turn.set_result(None)
        self.free += 1


class OneAddress(aiohttp.abc.AbstractResolver):
    """Resolves a name to one of its addresses."""

    def __init__(self, address: str) -> None:
        self.address = address

    async def resolve(self, host: str, port: int = 0, family: int = 0) -> List[Any]:
        family = socket.AF_INET6 if ":" in self.address else socket.AF_INET
        return [{"hostname": host, "host": self.address, "port": port, "family": family, "proto": 0, "flags": 0}]

    async def close(self) -> None:
        pass


class Pool:
    """The connections to one endpoint. aiohttp cannot drop only the idle ones, so a new pool replaces it for that."""

    def __init__(self, endpoint: Any, tls: Any) -> None:
        async def count_sent(session: Any, context: Any, params: Any) -> None:
            context.trace_request_ctx.sent += 1

        self.distrusted, self.users = endpoint.distrusted, 0
        # The kind of exception does not show whether a request was sent: aiohttp may repeat one by itself.
        trace: Any = aiohttp.TraceConfig()
        trace.on_request_headers_sent.append(count_sent)
        resolver = OneAddress(endpoint.address) if endpoint.address else None
        self.session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(ssl=tls, limit=0, resolver=resolver, ttl_dns_cache=1),
            cookie_jar=aiohttp.DummyCookieJar(), skip_auto_headers=["Accept-Encoding", "Content-Type"],
            auto_decompress=False, trace_configs=[trace])

    async def send(self, attempt: Any, progress: Any) -> Any:
        """Makes an attempt, and counts in progress.sent how often the request was sent."""
        timeout = aiohttp.ClientTimeout(total=None, sock_read=attempt.timeout if attempt.state else None,
                                        sock_connect=min(attempt.timeout, 1))
        headers = {name: text.decode() if isinstance(text, bytes) else text for name, text in attempt.headers.items()}
        try:
            async with self.session.request(
                    attempt.method, yarl.URL(attempt.endpoint.origin + attempt.target, encoded=True), data=attempt.body,
                    headers=headers, timeout=timeout, allow_redirects=False, trace_request_ctx=progress) as answer:
                data = None
                if attempt.state and answer.status == 200:
                    while not data:
                        data = attempt.state.feed(await answer.content.readany())
                else:
                    data = await answer.read()
        except (aiohttp.ClientError, asyncio.TimeoutError, OSError, http.client.HTTPException) as e:
            raise _core._broken(attempt, progress.sent, e) from e
        try:
            return _core._answer(attempt, answer.status, answer.headers, data)
        except Error as e:
            if progress.sent > 1 and attempt.method != "GET" and not isinstance(e, Conflict):
                raise _core._broken(attempt, True, e) from e  # a refusal of the repetition settles nothing
            raise


class Transport:
    """Performs the I/O of the calls of a client and of its locks."""

    def __init__(self, tls: Any, endpoints: List[Any]) -> None:
        self.tls, self.endpoints, self.closed = tls, endpoints, False
        self.turns = Turns(min(CALLS_PER_NODE * len(endpoints), CALLS_MAX))
        self.pools: Dict[Any, Pool] = {}
        self.retired: List[Pool] = []
        self.surveying: Optional["asyncio.Future[Any]"] = None
        self.tasks: Set["asyncio.Future[Any]"] = set()  # close cancels these
        self.calls: Set["asyncio.Future[Any]"] = set()  # and waits for these

    @staticmethod
    def is_step(value: Any) -> bool:
        return isinstance(value, (_core._Attempt, _core._Turn, _core._Survey, _core._Pause))

    def start(self, work: Coroutine[Any, Any, Any], final: bool = False) -> "asyncio.Future[Any]":
        """Runs work in a task that close cancels. If it is final, close waits for it."""
        def forget(task: "asyncio.Future[Any]") -> None:
            owner.remove(task)
            if not task.cancelled():
                task.exception()  # the caller may have left, which is no reason for a warning

        owner, task = self.calls if final else self.tasks, asyncio.create_task(work)
        owner.add(task)
        task.add_done_callback(forget)
        return task

    def finish(self, steps: Steps) -> "asyncio.Future[Any]":
        """Runs the release of a lock or a lease in a task, which outlasts a cancellation of the caller."""
        async def release() -> None:
            try:
                await self.run(steps, final=True)
            finally:
                await self.sweep()

        return self.start(release(), final=True)

    def keep(self, steps: Steps) -> "asyncio.Future[Any]":
        """Runs the renewals of a lock or a lease in a task."""
        if self.closed:
            raise _core._closed()
        first = next(steps)  # a generator that has not begun would not report the loss when it is closed
        task = self.start(self.run(steps, first=first))
        task.add_done_callback(lambda _: steps.close())
        return task

    async def run(self, steps: Steps, first: Any = None, final: bool = False) -> Any:
        """Returns the next item of a call, or its result. first is a step that the call has already yielded."""
        running = asyncio.get_running_loop().create_future()
        self.calls.add(running)
        try:
            with contextlib.ExitStack() as turn:
                step = next(steps) if first is None else first
                while self.is_step(step):
                    resume: Callable[[Any], Any] = steps.send
                    try:
                        reply = await self.perform(step, turn, final)
                    except Error as e:
                        resume, reply = steps.throw, e
                    step = resume(reply)
                return step
        except StopIteration as end:
            return end.value
        except BaseException:
            steps.close()
            raise
        finally:
            self.calls.remove(running)
            running.set_result(None)

    async def perform(self, step: Any, turn: contextlib.ExitStack, final: bool) -> Any:
        closed = self.closed and not final
        if isinstance(step, _core._Pause):  # after close, the next attempt fails, and knows the call's outcome
            await self.attend(asyncio.sleep(0 if closed else step.seconds), None, final)
            return None
        if isinstance(step, _core._Survey):
            if not self.surveying or self.surveying.done():  # concurrent calls share one
                self.surveying = asyncio.get_running_loop().run_in_executor(None, _core._survey, *step)
            return await asyncio.shield(self.surveying)
        if closed:
            raise _core._closed()
        if isinstance(step, _core._Attempt):
            return await self.send(step, final)
        turn.close()  # that of the call's previous request
        since = await self.turns.take()
        turn.callback(self.turns.release)
        if time.monotonic() - since > step.timeout * 0.9:  # an attempt would only put a write in doubt
            raise _core._error("unavailable", True, "no call was served while this one waited for a connection")
        return since

    async def attend(self, work: Coroutine[Any, Any, Any], timeout: Optional[float], final: bool) -> Any:
        """Returns the result of work, or None after the timeout or close. The work has its own task, because the
        timers of aiohttp cancel the task in which they run, and asyncio.timeout takes that for a cancellation."""
        task = self.start(work, final)
        try:
            await asyncio.wait([task], timeout=timeout)
            return task.result() if task.done() and not task.cancelled() else None
        finally:
            task.cancel()

    async def send(self, attempt: Any, final: bool) -> Any:
        pool, progress = self.pool(attempt.endpoint), types.SimpleNamespace(sent=0)
        pool.users += 1
        try:
            answer = await self.attend(pool.send(attempt, progress), None if attempt.state else attempt.timeout, final)
        except Error as e:
            if not e.retryable:  # such as NotFound
                self.turns.served = time.monotonic()
            raise
        finally:
            pool.users -= 1
            if any(not each.users for each in self.retired):
                self.start(self.sweep(), final=True)
        if answer is None:
            raise _core._broken(attempt, progress.sent, _core._closed() if self.closed else TimeoutError("timed out"))
        self.turns.served = time.monotonic()
        return answer

    def pool(self, endpoint: Any) -> Pool:
        if endpoint not in self.pools or self.pools[endpoint].distrusted != endpoint.distrusted:
            outdated = [each for each in self.pools if each is endpoint or each not in self.endpoints]
            self.retired += map(self.pools.pop, outdated)
            self.pools[endpoint] = Pool(endpoint, self.tls)
        return self.pools[endpoint]

    async def sweep(self) -> None:
        """Closes the pools that are no longer needed."""
        if self.closed:
            self.retired += self.pools.values()
            self.pools.clear()
        unused = [pool for pool in self.retired if not pool.users]
        self.retired = [pool for pool in self.retired if pool.users]
        for pool in unused:
            await pool.session.close()

    async def close(self) -> None:
        self.closed = True
        while self.tasks or self.calls:  # a call that ends may begin to release a lock
            for task in self.tasks:
                task.cancel()
            await asyncio.wait(self.tasks | self.calls)
        await self.sweep()


async def cancel(task: "asyncio.Future[Any]") -> None:
    task.cancel()
    await asyncio.wait([task])
