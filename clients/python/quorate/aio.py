"""The Quorate client for asyncio. It needs aiohttp, which the extra "aio" of this package installs.

    from quorate.aio import Client

    async with Client(["http://127.0.0.1:7001", "http://127.0.0.1:7002"]) as db:
        await db.put("greeting", "hello")
        print((await db.get("greeting")).value)  # b'hello'

The methods, results and exceptions are those of quorate.Client. A client belongs to one event loop.
"""

import asyncio
import contextlib
import http.client
import inspect
import random
import time
import types
from typing import Any, AsyncIterator, Callable, Coroutine, Dict, Generator, List, Optional

import quorate
from quorate import ConditionFailed, Conflict, Error, FenceLost, NotFound

try:
    import aiohttp
    import yarl
except ImportError as e:
    raise ImportError("quorate.aio needs aiohttp: pip install aiohttp") from e

__all__ = ["Client", "Lease", "Lock"]

_core: Any = quorate  # its stubs leave out the private parts that both clients share
_Steps = Generator[Any, Any, Any]
_CONNECTIONS = 128  # to one node, for requests that do not wait


class _Transport:
    """Performs the I/O of the calls of a client and of its locks."""

    def __init__(self, tls: Any) -> None:
        self.tls = tls
        self.sessions: Dict[bool, aiohttp.ClientSession] = {}
        self.surveying: Optional["asyncio.Future[Any]"] = None
        self.keepers: List["asyncio.Future[Any]"] = []

    async def run(self, steps: _Steps, urgent: bool = False) -> Any:
        """Returns the next item of a call, or its result."""
        resume: Callable[[Any], Any] = steps.send
        reply = None
        while True:
            try:
                step = resume(reply)
            except StopIteration as end:
                return end.value
            resume, reply = steps.send, None
            if isinstance(step, _core._Attempt):
                try:
                    reply = await self.send(step, urgent)
                except Error as e:
                    resume, reply = steps.throw, e
            elif isinstance(step, _core._Survey):
                if not self.surveying or self.surveying.done():  # concurrent calls share one
                    self.surveying = asyncio.get_running_loop().run_in_executor(None, _core._survey, *step)
                reply = await asyncio.shield(self.surveying)
            elif isinstance(step, _core._Pause):
                await asyncio.sleep(step.seconds)
            else:
                return step

    def keep(self, steps: _Steps) -> "asyncio.Future[Any]":
        """Runs the renewals of a lock or a lease in a task."""
        def finish(task: "asyncio.Future[Any]") -> None:
            self.keepers.remove(task)
            steps.close()

        async def renew() -> None:
            await asyncio.sleep(first.seconds)
            await self.run(steps, urgent=True)

        first = next(steps)  # a generator that has not begun would not report the loss when it is closed
        task = asyncio.ensure_future(renew())
        task.add_done_callback(finish)
        self.keepers.append(task)
        return task

    def session(self, unlimited: bool) -> aiohttp.ClientSession:
        """Waits and renewals have their own connections, so that they and other requests do not block each other."""
        async def count_sent(session: Any, context: Any, params: Any) -> None:
            context.trace_request_ctx.sent += 1

        if unlimited not in self.sessions:
            # The kind of exception does not show whether a request was sent: aiohttp may repeat one by itself.
            trace: Any = aiohttp.TraceConfig()
            trace.on_request_headers_sent.append(count_sent)
            self.sessions[unlimited] = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(ssl=self.tls, limit=0, limit_per_host=0 if unlimited else _CONNECTIONS),
                cookie_jar=aiohttp.DummyCookieJar(), skip_auto_headers=["Accept-Encoding", "Content-Type"],
                auto_decompress=False, trace_configs=[trace])
        return self.sessions[unlimited]

    async def send(self, attempt: Any, urgent: bool) -> Any:
        progress: Any = types.SimpleNamespace(sent=0)
        timeout = aiohttp.ClientTimeout(total=None if attempt.state else attempt.timeout, sock_read=attempt.timeout,
                                        sock_connect=min(attempt.timeout, 1))
        headers = {name: text.decode() if isinstance(text, bytes) else text for name, text in attempt.headers.items()}
        try:
            async with self.session(urgent or attempt.waits or bool(attempt.state)).request(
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

    async def close(self) -> None:
        await _cancel(*self.keepers)
        while self.sessions:
            await self.sessions.popitem()[1].close()


async def _cancel(*tasks: "asyncio.Future[Any]") -> None:
    for task in tasks:
        task.cancel()
    if tasks:
        await asyncio.wait(tasks)


class _Acquiring(Coroutine[Any, Any, Any]):
    """The coroutine that returns a Lock or a Lease. "async with" can take it without "await"."""

    def __init__(self, acquire: Coroutine[Any, Any, Any]) -> None:
        self.acquire = acquire

    def send(self, value: Any) -> Any:
        return self.acquire.send(value)

    def throw(self, *exception: Any) -> Any:  # type: ignore[override]
        return self.acquire.throw(*exception)

    def close(self) -> None:
        self.acquire.close()

    def __await__(self) -> Generator[Any, None, Any]:
        return self.acquire.__await__()

    async def __aenter__(self) -> Any:
        self.held = await self.acquire
        return self.held

    async def __aexit__(self, *exception: object) -> None:
        await self.held.__aexit__(*exception)


def _asynchronous(call: Callable[..., _Steps], iterates: bool) -> Callable[..., Any]:
    async def run(self: "Client", *args: Any, **options: Any) -> Any:
        return await self._transport.run(call(self, *args, **options))

    async def iterate(self: "Client", *args: Any, **options: Any) -> AsyncIterator[Any]:
        steps = call(self, *args, **options)
        while (item := await self._transport.run(steps)) is not None:
            yield item

    if call.__name__ in ("lock", "lease"):
        return lambda *args, **options: _Acquiring(run(*args, **options))
    if iterates:
        return iterate
    return run


@_core._offers_calls(_asynchronous)
class Client(_core._Calls):
    """A client of a cluster, with the arguments of quorate.Client. A write whose task is cancelled may be applied."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._transport = _Transport(self._tls)

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. Locks and leases that are still held are lost, and expire."""
        await self._transport.close()

    async def transact(self, decide: Callable[[Any], Any]) -> quorate.Transaction:
        """Awaits decide(get), which reads keys and returns operations as for txn, and applies these if nothing
        that was read has changed. Otherwise it calls decide again. await get(key) returns an Item, or None."""
        deadline = time.monotonic() + self._timeout
        while time.monotonic() < deadline:
            with contextlib.suppress(ConditionFailed):
                return await self._attempt(decide)
            await asyncio.sleep(random.uniform(0, 0.1))
        return await self._attempt(decide)

    async def _attempt(self, decide: Callable[[Any], Any]) -> quorate.Transaction:
        read: Dict[bytes, Optional[quorate.Item]] = {}

        async def get(key: Any) -> Optional[quorate.Item]:
            key, item = _core._bytes(key), None
            if key not in read:
                with contextlib.suppress(NotFound):
                    item = await self.get(key)
            return read.setdefault(key, item)  # a key that is read again is the same

        def facts() -> List[Dict[str, Any]]:
            return [_core._unchanged(key, item) for key, item in read.items()]

        try:
            then = decide(get)
            if inspect.isawaitable(then):
                then = await then
            then = [op async for op in then] if hasattr(then, "__aiter__") else _core._listed(then)
        except Exception:
            if len(read) > 1:  # of different moments, perhaps
                await self.txn((), if_=facts())
            raise
        return await self.txn(then, if_=facts())

    def _new_lock(self, *args: Any) -> "Lock":
        return Lock(self, *args)

    def _new_lease(self, *args: Any) -> "Lease":
        return Lease(self, *args)


class Lock(_core._LockCalls, Client):
    """A lock that Client.lock has acquired, as quorate.Lock. A task renews it, and lost is an asyncio.Event."""

    def __init__(self, client: Client, key: Any, version: int, ttl: float, renewed: Any) -> None:
        self._hold(client, key, version, ttl, renewed, asyncio.Event)
        self._keeper = self._transport.keep(self._keep())

    async def release(self) -> None:
        """Ends the lock, or leaves it to expire if the cluster cannot be reached. Raises FenceLost if it was lost
        before. Does nothing the second time."""
        if self._released.is_set():
            return
        held = self.held
        self._released.set()
        await _cancel(self._keeper)
        await self._transport.run(self._delete(held), urgent=True)

    async def close(self) -> None:
        """Releases the lock."""
        await self.release()

    async def __aexit__(self, *exception: object) -> None:
        with contextlib.suppress(*[FenceLost] if exception[0] else []):  # do not hide the block's own exception
            await self.release()


class Lease(_core._LeaseCalls):
    """A lease that Client.lease has granted, as quorate.Lease. A task renews it, and lost is an asyncio.Event."""

    def __init__(self, client: Client, keyspace: str, lease: int, ttl: float, renewed: Any) -> None:
        self._hold(client, keyspace, lease, asyncio.Event)
        self._keeper = client._transport.keep(self._keep(ttl, renewed))

    async def __aenter__(self) -> "Lease":
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Revokes the lease, or leaves it to expire if the cluster cannot be reached. Does nothing the second time."""
        if self._closed.is_set():
            return
        self._closed.set()
        await _cancel(self._keeper)
        await self._client._transport.run(self._revoke())
