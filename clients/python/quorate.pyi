"""Types of quorate.py. test_package.py checks that the two agree."""

import datetime
import os
import threading
from typing import (Any, Callable, Dict, Generator, Iterable, List, Literal, Mapping, NamedTuple, Optional, Tuple,
                    TypeVar, Union)

__version__: str

_Data = Union[str, bytes, bytearray, memoryview]
_Key = Union[str, bytes]
_Keys = Union[_Key, List[str], List[bytes], Tuple[_Key, ...]]
_Duration = Union[float, datetime.timedelta, str]
_Version = Union[int, str]
_Path = Union[str, os.PathLike[str]]
_Consistency = Literal["linearizable", "stale"]
_Dicts = Iterable[Mapping[str, Any]]  # operations, conditions or ranges, with the fields of the HTTP API
_Self = TypeVar("_Self")


class Item(NamedTuple):
    key: bytes
    value: bytes  # None with keys_only; Optional would burden every other read
    version: int
    content_type: Optional[str]
    expires: Optional[datetime.datetime]

    @property
    def revision(self) -> Optional[int]: ...

    @property
    def lease(self) -> Optional[int]: ...

    def json(self) -> Any: ...


class Changes(Tuple[List[Dict[str, Any]], int]):
    waiting: Optional[str]


class Transaction(NamedTuple):
    succeeded: bool
    version: int
    results: List[Dict[str, Any]]


class Page(NamedTuple):
    items: List[Item]
    common_prefixes: List[bytes]
    next: Optional[str]


class Query(NamedTuple):
    gets: List[Optional[Item]]
    ranges: List[Page]


class Error(Exception):
    code: str
    outcome: str
    retryable: bool
    status: int
    retry_after: int
    version: int
    failed_guard: Optional[int]
    request_id: Optional[str]
    idempotency_key: Optional[str]


class NotFound(Error):
    ...


class Conflict(Error):
    ...


class ConditionFailed(Conflict):
    ...


class FenceLost(Conflict):
    ...


class Denied(Error):
    ...


class Unavailable(Error):
    ...


class OutcomeUnknown(Error):
    ...


class Client:
    cluster: Optional[str]

    def __init__(self, endpoints: Union[str, Iterable[str], None] = None, *, token: Optional[str] = None,
                 ca_file: Optional[_Path] = None, timeout: Optional[_Duration] = None, fence: Optional[str] = None,
                 cert_file: Optional[_Path] = None, key_file: Optional[_Path] = None,
                 token_file: Optional[_Path] = None) -> None: ...

    def __enter__(self: _Self) -> _Self: ...

    def __exit__(self, *exception: object) -> None: ...

    def close(self) -> None: ...

    def get(self, key: _Data, *, wait: Optional[_Duration] = None, consistency: Optional[_Consistency] = ...,
            max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
            at: Optional[_Version] = ...) -> Item: ...

    def find(self, key: _Data, *, wait: Optional[_Duration] = ..., consistency: Optional[_Consistency] = ...,
             max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
             at: Optional[_Version] = ...) -> Optional[Item]: ...

    def get_json(self, key: _Data, default: Any = None, *, wait: Optional[_Duration] = ...,
                 consistency: Optional[_Consistency] = ..., max_staleness: Optional[_Duration] = ...,
                 min_version: Optional[_Version] = ..., at: Optional[_Version] = ...) -> Any: ...

    def put_json(self, key: _Data, value: Any, *, content_type: str = "application/json",
                 ttl: Optional[_Duration] = ..., if_match: Optional[_Version] = ..., if_absent: bool = ...,
                 wait: Optional[_Duration] = ..., idempotency_key: Optional[str] = ..., keep_expiry: bool = ...,
                 lease: Optional[int] = ...) -> int: ...

    def put(self, key: _Data, value: _Data, *, ttl: Optional[_Duration] = None, if_match: Optional[_Version] = None,
            if_absent: bool = False, wait: Optional[_Duration] = None, content_type: Optional[str] = None,
            idempotency_key: Optional[str] = None, keep_expiry: bool = False, lease: Optional[int] = None) -> int: ...

    def delete(self, key: _Data, *, if_match: Optional[_Version] = None,
               idempotency_key: Optional[str] = None) -> bool: ...

    def delete_range(self, *, idempotency_key: Optional[str] = None, prefix: Optional[_Key] = ...,
                     start: Optional[_Key] = ..., end: Optional[_Key] = ..., all: bool = ...,
                     atomic: bool = ...) -> int: ...

    def add(self, key: _Data, delta: int = 1, *, ttl: Optional[_Duration] = None,
            idempotency_key: Optional[str] = None, keep_expiry: bool = False) -> int: ...

    def touch(self, key: _Data, ttl: _Duration, *, if_match: Optional[_Version] = None,
              idempotency_key: Optional[str] = None) -> None: ...

    def scan(self, *, limit: Optional[int] = None, page: int = 1000, prefix: Optional[_Key] = ...,
             start: Optional[_Key] = ..., end: Optional[_Key] = ..., reverse: bool = ..., keys_only: bool = ...,
             snapshot: bool = ..., delimiter: Optional[_Key] = ..., consistency: Optional[_Consistency] = ...,
             max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
             at: Optional[_Version] = ...) -> Generator[Item, None, None]: ...

    def pages(self, *, limit: Optional[int] = None, page: int = 1000, prefix: Optional[_Key] = ...,
              start: Optional[_Key] = ..., end: Optional[_Key] = ..., reverse: bool = ..., keys_only: bool = ...,
              snapshot: bool = ..., delimiter: Optional[_Key] = ..., consistency: Optional[_Consistency] = ...,
              max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
              at: Optional[_Version] = ...) -> Generator[Page, None, None]: ...

    def query(self, gets: Iterable[_Data] = (), ranges: _Dicts = (), *, consistency: Optional[_Consistency] = ...,
              max_staleness: Optional[_Duration] = ..., min_version: Optional[_Version] = ...,
              at: Optional[_Version] = ...) -> Query: ...

    def watch(self, since: Optional[_Version] = None, *, initial: bool = False, cluster: Optional[str] = None,
              key: Optional[_Keys] = ..., prefix: Optional[_Keys] = ..., start: Optional[_Key] = ...,
              end: Optional[_Key] = ..., keys_only: bool = ..., touches: bool = ...,
              events: Optional[Literal["delete"]] = ...) -> Generator[Changes, None, None]: ...

    def lock(self, key: _Data, *, ttl: _Duration = 15, wait: _Duration = 0, value: _Data = b"") -> "Lock": ...

    def txn(self, then: _Dicts, *, if_: Optional[_Dicts] = (), else_: Optional[_Dicts] = (),
            idempotency_key: Optional[str] = None) -> Transaction: ...

    def transact(self, decide: Callable[[Callable[[_Key], Optional[Item]]], Optional[_Dicts]], *,
                 idempotency_key: Optional[str] = None) -> Transaction: ...

    def batch(self, ops: _Dicts, *, idempotency_key: Optional[str] = None) -> List[Union[Dict[str, Any], Error]]: ...

    def keyspaces(self) -> List[Dict[str, Any]]: ...

    def keyspace(self, name: str) -> Dict[str, Any]: ...

    def set_keyspace(self, name: str, *, prefix: Optional[_Key] = None, quota_bytes: Optional[int] = None,
                     default_ttl: Optional[_Duration] = None,
                     history: Optional[_Duration] = None) -> Dict[str, Any]: ...

    def drop_keyspace(self, name: str) -> None: ...

    def lease(self, keyspace: str, ttl: _Duration) -> "Lease": ...

    def grant_lease(self, keyspace: str, ttl: _Duration) -> int: ...

    def renew_lease(self, keyspace: str, lease: int) -> None: ...

    def revoke_lease(self, keyspace: str, lease: int) -> int: ...

    def leases(self, keyspace: str) -> Generator[Dict[str, Any], None, None]: ...


class Lease:
    id: int
    lost: threading.Event
    error: Optional[Error]

    def __init__(self, client: Client, keyspace: str, lease: int, ttl: float, renewed: Tuple[float, float]) -> None: ...

    def __enter__(self: _Self) -> _Self: ...

    def __exit__(self, *exception: object) -> None: ...

    def close(self) -> None: ...


class Lock(Client):
    key: bytes
    version: int
    fence: str
    lost: threading.Event

    def __init__(self, client: Client, key: _Data, version: int, ttl: float, renewed: Tuple[float, float]) -> None: ...

    @property
    def held(self) -> bool: ...

    def release(self) -> None: ...
