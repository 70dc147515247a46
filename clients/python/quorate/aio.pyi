"""Types of aio.py. test_package.py checks that they agree with those of quorate.py."""

import asyncio
from typing import (Any, AsyncContextManager, AsyncGenerator, AsyncIterable, Awaitable, Callable, Coroutine, Dict,
                    Iterable, List, Literal, Mapping, Optional, Tuple, TypeVar, Union)

from quorate import (Changes, Error, Item, Page, Query, Transaction, _Consistency, _Data, _Dicts, _Duration, _Key,
                     _Keys, _Path, _Version)

_Self = TypeVar("_Self")
_Held = TypeVar("_Held")
_Decision = Union[Awaitable[Optional[_Dicts]], AsyncIterable[Mapping[str, Any]], _Dicts, None]


class _Acquiring(Coroutine[Any, Any, _Held], AsyncContextManager[_Held]):  # type: ignore[misc]
    ...


class Client:
    cluster: Optional[str]

    def __init__(self, endpoints: Union[str, Iterable[str], None] = None, *, token: Optional[str] = None,
                 ca_file: Optional[_Path] = None, timeout: Optional[_Duration] = None, fence: Optional[str] = None,
                 cert_file: Optional[_Path] = None, key_file: Optional[_Path] = None,
                 token_file: Optional[_Path] = None) -> None: ...

    async def __aenter__(self: _Self) -> _Self: ...

    async def __aexit__(self, *exception: object) -> None: ...

    async def close(self) -> None: ...

    async def get(self, key: _Data, *, wait: Optional[_Duration] = None, consistency: Optional[_Consistency] = ...,
                  max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
                  at: Optional[_Version] = ...) -> Item: ...

    async def find(self, key: _Data, *, wait: Optional[_Duration] = ..., consistency: Optional[_Consistency] = ...,
                   max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
                   at: Optional[_Version] = ...) -> Optional[Item]: ...

    async def get_json(self, key: _Data, default: Any = None, *, wait: Optional[_Duration] = ...,
                       consistency: Optional[_Consistency] = ..., max_staleness: Optional[_Duration] = ...,
                       min_version: Optional[_Version] = ..., at: Optional[_Version] = ...) -> Any: ...

    async def put_json(self, key: _Data, value: Any, *, content_type: str = "application/json",
                       ttl: Optional[_Duration] = ..., if_match: Optional[_Version] = ..., if_absent: bool = ...,
                       wait: Optional[_Duration] = ..., idempotency_key: Optional[str] = ..., keep_expiry: bool = ...,
                       lease: Optional[int] = ...) -> int: ...

    async def put(self, key: _Data, value: _Data, *, ttl: Optional[_Duration] = None,
                  if_match: Optional[_Version] = None, if_absent: bool = False, wait: Optional[_Duration] = None,
                  content_type: Optional[str] = None, idempotency_key: Optional[str] = None, keep_expiry: bool = False,
                  lease: Optional[int] = None) -> int: ...

    async def delete(self, key: _Data, *, if_match: Optional[_Version] = None,
                     idempotency_key: Optional[str] = None) -> bool: ...

    async def delete_range(self, *, idempotency_key: Optional[str] = None, prefix: Optional[_Key] = ...,
                           start: Optional[_Key] = ..., end: Optional[_Key] = ..., all: bool = ...,
                           atomic: bool = ...) -> int: ...

    async def add(self, key: _Data, delta: int = 1, *, ttl: Optional[_Duration] = None,
                  idempotency_key: Optional[str] = None, keep_expiry: bool = False) -> int: ...

    async def touch(self, key: _Data, ttl: _Duration, *, if_match: Optional[_Version] = None,
                    idempotency_key: Optional[str] = None) -> None: ...

    def scan(self, *, limit: Optional[int] = None, page: int = 1000, prefix: Optional[_Key] = ...,
             start: Optional[_Key] = ..., end: Optional[_Key] = ..., reverse: bool = ..., keys_only: bool = ...,
             snapshot: bool = ..., delimiter: Optional[_Key] = ..., consistency: Optional[_Consistency] = ...,
             max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
             at: Optional[_Version] = ...) -> AsyncGenerator[Item, None]: ...

    def pages(self, *, limit: Optional[int] = None, page: int = 1000, prefix: Optional[_Key] = ...,
              start: Optional[_Key] = ..., end: Optional[_Key] = ..., reverse: bool = ..., keys_only: bool = ...,
              snapshot: bool = ..., delimiter: Optional[_Key] = ..., consistency: Optional[_Consistency] = ...,
              max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
              at: Optional[_Version] = ...) -> AsyncGenerator[Page, None]: ...

    async def query(self, gets: Iterable[_Data] = (), ranges: _Dicts = (), *, consistency: Optional[_Consistency] = ...,
                    max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
                    at: Optional[_Version] = ...) -> Query: ...

    def watch(self, since: Optional[_Version] = None, *, initial: bool = False, cluster: Optional[str] = None,
              key: Optional[_Keys] = ..., prefix: Optional[_Keys] = ..., start: Optional[_Key] = ...,
              end: Optional[_Key] = ..., keys_only: bool = ..., touches: bool = ...,
              events: Optional[Literal["delete"]] = ...) -> AsyncGenerator[Changes, None]: ...

    def lock(self, key: _Data, *, ttl: _Duration = 15, wait: _Duration = 0,
             value: _Data = b"") -> _Acquiring["Lock"]: ...

    async def txn(self, then: _Dicts, *, if_: Optional[_Dicts] = (), else_: Optional[_Dicts] = (),
                  idempotency_key: Optional[str] = None) -> Transaction: ...

    async def transact(self, decide: Callable[[Callable[[_Key], Awaitable[Optional[Item]]]], _Decision], *,
                       idempotency_key: Optional[str] = None) -> Transaction: ...

    async def batch(self, ops: _Dicts, *,
                    idempotency_key: Optional[str] = None) -> List[Union[Dict[str, Any], Error]]: ...

    async def keyspaces(self) -> List[Dict[str, Any]]: ...

    async def keyspace(self, name: str) -> Dict[str, Any]: ...

    async def set_keyspace(self, name: str, *, prefix: Optional[_Key] = None, quota_bytes: Optional[int] = None,
                           default_ttl: Optional[_Duration] = None,
                           history: Optional[_Duration] = None) -> Dict[str, Any]: ...

    async def drop_keyspace(self, name: str) -> None: ...

    def lease(self, keyspace: str, ttl: _Duration) -> _Acquiring["Lease"]: ...

    async def grant_lease(self, keyspace: str, ttl: _Duration) -> int: ...

    async def renew_lease(self, keyspace: str, lease: int) -> None: ...

    async def revoke_lease(self, keyspace: str, lease: int) -> int: ...

    def leases(self, keyspace: str) -> AsyncGenerator[Dict[str, Any], None]: ...


class Lease:
    id: int
    lost: asyncio.Event
    error: Optional[Error]

    def __init__(self, client: Client, keyspace: str, lease: int, ttl: float, renewed: Tuple[float, float]) -> None: ...

    async def __aenter__(self: _Self) -> _Self: ...

    async def __aexit__(self, *exception: object) -> None: ...

    async def close(self) -> None: ...


class Lock(Client):
    key: bytes
    version: int
    fence: str
    lost: asyncio.Event

    def __init__(self, client: Client, key: _Data, version: int, ttl: float, renewed: Tuple[float, float]) -> None: ...

    @property
    def held(self) -> bool: ...

    async def release(self) -> None: ...
