"""The Quorate client for asyncio. It needs aiohttp, which the extra "aio" of this package installs.

    from quorate.aio import Client

    async with Client(["http://127.0.0.1:7001", "http://127.0.0.1:7002"]) as db:
        await db.put("greeting", "hello")
        print((await db.get("greeting")).value)  # b'hello'

The methods, results and exceptions are those of quorate.Client. A client belongs to one event loop.
"""

import asyncio
import contextlib
import inspect
from typing import Any, AsyncGenerator, Callable, Coroutine, Generator, Optional

import quorate
from quorate import FenceLost
from quorate._transport import Steps, Transport, cancel

__all__ = ["Client", "Lease", "Lock"]

_core: Any = quorate  # its stubs leave out the private parts that both clients share


class _Iterating(AsyncGenerator[Any, None]):
    """The items of a call. Unlike a generator, it survives a cancelled anext: the next one gets the item."""

    def __init__(self, transport: Transport, steps: Steps) -> None:
        self.transport, self.steps = transport, steps
        self.fetching: Optional["asyncio.Future[Any]"] = None
        self.running = False

    async def asend(self, value: None) -> Any:
        if self.running:
            raise RuntimeError("another task is waiting for the next item")
        item = None if self.fetching else next(self.steps, None)
        if self.transport.is_step(item):
            self.fetching = self.transport.start(self.transport.run(self.steps, first=item))
        fetching = self.fetching
        if fetching:
            self.running = True
            try:
                await asyncio.wait([fetching])
            finally:
                self.running = False
            self.fetching = None
            if fetching.cancelled():
                self.steps.close()
                raise _core._closed()
            item = fetching.result()
        if item is None:
            raise StopAsyncIteration
        return item

    async def athrow(self, *exception: Any) -> Any:  # type: ignore[override]
        if self.fetching:
            await cancel(self.fetching)
            self.fetching = None
        self.steps.close()
        self.steps.throw(*exception)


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
        return await self.held.__aenter__()

    async def __aexit__(self, *exception: object) -> None:
        await self.held.__aexit__(*exception)


def _asynchronous(call: Callable[..., Steps], iterates: bool) -> Callable[..., Any]:
    async def run(self: "Client", *args: Any, **options: Any) -> Any:
        return await self._transport.run(call(self, *args, **options))

    def iterate(self: "Client", *args: Any, **options: Any) -> _Iterating:
        return _Iterating(self._transport, call(self, *args, **options))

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
        self._transport = Transport(self._tls, self._endpoints)

    async def __aenter__(self) -> "Client":
        self._transport.closed = False
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends all calls, and closes the connections. Locks and leases that are still held are lost, and expire.
        Later calls raise an Error, unless "async with" opens the client again."""
        await self._transport.close()

    async def transact(self, decide: Callable[[Any], Any], *,
                       idempotency_key: Optional[str] = None) -> quorate.Transaction:
        """As quorate.Client.transact, but it awaits decide(get). await get(key) returns an Item, or None."""
        call, run = _core._Transact(self, idempotency_key), self._transport.run

        async def get(key: Any) -> Optional[quorate.Item]:
            return await run(call.get(key))

        done = await run(call.resume())
        while not done:
            try:
                then = decide(get)
                if inspect.isawaitable(then):
                    then = await then
                then = [op async for op in then] if hasattr(then, "__aiter__") else _core._listed(then)
            except Exception as e:
                if await run(call.stands(e)):
                    raise
            else:
                done = await run(call.commit(then))
        return done

    def _finish(self, steps: Steps) -> None:
        with contextlib.suppress(RuntimeError):  # the loop has ended
            self._transport.finish(steps)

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
        self._keeper.cancel()
        await asyncio.shield(self._transport.finish(self._delete(held)))

    async def close(self) -> None:
        """Releases the lock."""
        await self.release()

    async def __aenter__(self) -> "Lock":
        return self._enter()

    async def __aexit__(self, *exception: object) -> None:
        with contextlib.suppress(*[FenceLost] if exception[0] else []):  # do not hide the block's own exception
            await self.release()


class Lease(_core._LeaseCalls):
    """A lease that Client.lease has granted, as quorate.Lease. A task renews it, and lost is an asyncio.Event."""

    def __init__(self, client: Client, keyspace: str, lease: int, ttl: float, renewed: Any) -> None:
        self._hold(client, keyspace, lease, asyncio.Event)
        self._keeper = client._transport.keep(self._keep(ttl, renewed))

    async def __aenter__(self) -> "Lease":
        return self._enter()

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Revokes the lease, or leaves it to expire if the cluster cannot be reached. Does nothing the second time."""
        if self._closed.is_set():
            return
        self._closed.set()
        self._keeper.cancel()
        await asyncio.shield(self._client._transport.finish(self._revoke()))
