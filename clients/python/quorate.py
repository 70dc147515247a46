"""A client for Quorate, a replicated key-value database. It needs Python 3.8 and nothing else.

    from quorate import Client

    db = Client(["http://127.0.0.1:7001", "http://127.0.0.1:7002"])
    db.put("greeting", "hello")
    print(db.get("greeting").value)  # b'hello'

Keys and values are bytes; arguments may also be str. Durations are seconds, a timedelta, or text such as "1h".
Threads may share a client, and so may processes after a fork. quorate.aio has the same client for asyncio.
"""

import base64
import collections
import contextlib
import datetime
import functools
import http.client
import ipaddress
import json
import math
import numbers
import os
import queue
import random
import re
import selectors
import socket
import ssl
import threading
import time
import urllib.parse
import uuid

__version__ = "0.4.0"

# Installed, this file is a package. In a checkout, Python finds quorate.aio in the directory of the same name.
__path__ = globals().get("__path__") or [os.path.splitext(globals().get("__file__", ""))[0]]

Transaction = collections.namedtuple("Transaction", "succeeded version results")
Query = collections.namedtuple("Query", "gets ranges")
Page = collections.namedtuple("Page", "items common_prefixes next")

# The steps that a call yields to its client, and the reply to an _Attempt.
_Attempt = collections.namedtuple("_Attempt", "endpoint method target body headers timeout waits state")
_Pause = collections.namedtuple("_Pause", "seconds")
_Survey = collections.namedtuple("_Survey", "endpoints timeout")
_Turn = collections.namedtuple("_Turn", "timeout")  # the reply is the time from which the timeout counts
_Answer = collections.namedtuple("_Answer", "endpoint headers body")

_FAR = 3.0  # seconds: the round trip to a node that has not answered
_IDLE_MAX = 30  # seconds; a NAT may have forgotten an older connection
_TOKEN_GRACE = 2  # seconds in which a token's file may be missing or empty, while it is replaced
_ABANDON_TIMEOUT = 3  # seconds for the release of a lock whose acquisition has failed
_WATCH_WAIT, _WATCH_LATE = 4, 3  # seconds that a node may wait for changes, and then take to answer
_BINARY = "key", "value", "prefix", "start", "end", "delimiter"
_QUERY = "/v1/query"
_KEYSPACE = re.compile("/v1/keyspaces/[^/]*")
_JSON = {"Content-Type": "application/json"}


class Item(collections.namedtuple("Item", "key value version content_type expires")):
    """A key as it was read. What it has in a keyspace is not part of the tuple, and is None elsewhere."""

    revision = property(lambda self: vars(self).get("_revision"))
    lease = property(lambda self: vars(self).get("_lease"))

    def json(self):
        """Returns the value, decoded as JSON."""
        if self.value is None:
            raise ValueError(f"{self.key!r} was read without its value")
        return json.loads(self.value)

    def _in_keyspace(self, revision, lease):
        if revision:
            self._revision, self._lease = int(revision), lease and int(lease)
        return self


class Changes(tuple):
    """What a watch yields: (changes, version)."""

    waiting = None  # why the watch is not current, if it is not


class Error(Exception):
    """A call failed. The subclasses are for failures that programs handle."""

    code = ""  # the reason, as in the HTTP API
    outcome = ""  # "not-applied", or of a write also "unknown"
    retryable = False  # the same call may succeed later
    status = retry_after = 0  # of HTTP; 0 if no answer came
    version = 0  # ConditionFailed: the key's current version; 0 if it does not exist
    failed_guard = None  # ConditionFailed of a transaction: the index of the false condition
    request_id = None  # as in the node's log and `quorate slow`; None if no answer came
    idempotency_key = None  # of a write: pass it to the same call to apply the write once


class NotFound(Error):
    """The key does not exist."""


class Conflict(Error):
    """The write does not fit the stored value, such as an addition to text."""


class ConditionFailed(Conflict):
    """The condition of a write is false. Read the key again before the next try."""


class FenceLost(Conflict):
    """The client has lost a lock that its fence names. Acquire it again before you write."""


class Denied(Error):
    """There is no valid token, or it does not allow this."""


class Unavailable(Error):
    """No node could serve the request in time. A write was not applied."""


class OutcomeUnknown(Error):
    """The write may have been applied. Read the key, or repeat the call with the same idempotency_key."""


class _Calls:
    """The calls of Client and aio.Client, without their I/O. Each is a generator that yields _Attempt, _Pause, _Survey
    and _Turn, and receives their results. Anything else that it yields is an item for the caller."""

    cluster = None  # the id of the cluster that last answered a watch

    def __init__(self, endpoints=None, *, token=None, ca_file=None, timeout=None, fence=None, cert_file=None,
                 key_file=None, token_file=None):
        if token is not None and token_file is not None:
            raise ValueError("pass token or token_file, not both")
        if endpoints is None:  # not otherwise: the token and the fence belong to the cluster of QUORATE_ENDPOINT
            endpoints = _variable("ENDPOINT") or "http://127.0.0.1:7001"
            token_file = _variable("TOKEN_FILE", token_file) if token is None else None
            token, timeout = _variable("TOKEN", token), _variable("TIMEOUT", timeout)
            ca_file, cert_file = _variable("CA_FILE", ca_file), _variable("CERT_FILE", cert_file)
            key_file = _variable("KEY_FILE", key_file)
            fence = os.environ.get("QUORATE_FENCE") if fence is None else fence
        tls = ssl.create_default_context(cafile=ca_file)
        if cert_file or key_file:
            tls.load_cert_chain(cert_file, key_file)
        urls = endpoints.split(",") if isinstance(endpoints, str) else endpoints
        self._endpoints = [_Endpoint(url.strip(), tls) for url in urls]
        if not self._endpoints:
            raise ValueError("no endpoints")
        self._tls, self._token, self._identity = tls, _Token(token, token_file), _Identity(self._endpoints)
        self._fence = _not_empty("fence", fence and fence.strip())
        self._timeout = 10 if timeout is None else _seconds(timeout)
        if self._timeout <= 0:
            raise ValueError("timeout: want a time above 0")
        self._retries, self._names, self._waits = _RetryBudget(), _Names(self._endpoints, tls), _Waits()
        self._commits = _Commits()

    def get(self, key, *, wait=None, **options):
        """Returns an Item, or raises NotFound. Options: consistency="stale", max_staleness, min_version, at.
        wait is how long to wait for the key to exist, at most 60 seconds."""
        _, h, value = yield from self._call("GET", _path(key, wait=wait, **options), wait=wait)
        item = Item(_bytes(key), value, int(h["Quorate-Version"]), h.get("Content-Type"),
                    _time(h.get("Quorate-Expires")))
        return item._in_keyspace(h.get("Quorate-Revision"), h.get("Quorate-Lease"))

    def find(self, key, **options):
        """Returns an Item, or None if the key does not exist. The options are those of get."""
        with contextlib.suppress(NotFound):
            return (yield from _Calls.get(self, key, **options))

    def get_json(self, key, default=None, **options):
        """Returns a value decoded as JSON, or default if the key does not exist. The options are those of get."""
        item = yield from _Calls.find(self, key, **options)
        return item.json() if item else default

    def put_json(self, key, value, *, content_type="application/json", **options):
        """Writes a value encoded as JSON. The options and the result are those of put."""
        return (yield from _Calls.put(self, key, _dumps(value), content_type=content_type, **options))

    def put(self, key, value, *, ttl=None, if_match=None, if_absent=False, wait=None, content_type=None,
            idempotency_key=None, keep_expiry=False, lease=None):
        """Writes a key, only at the version if_match or if it does not exist (if_absent). With if_absent, wait is
        how long to wait until the key is deleted or expires, at most 60 seconds. Returns its new version.
        With keep_expiry, a key that exists keeps its expiry, and ttl counts only for a new one.
        In a keyspace, lease is the id of a lease with which the key ends."""
        if isinstance(if_absent, (str, bytes)):  # "false" would count as true
            raise TypeError("if_absent: want True or False")
        headers = {"Content-Type": content_type, "If-Match": if_match, "If-None-Match": if_absent and "*"}
        target = _path(key, ttl=ttl, wait=wait, keep_expiry=keep_expiry or None, lease=lease)
        answer = yield from self._call("PUT", target, _bytes(value, "value"), headers, idempotency_key, wait)
        return int(answer.headers["Quorate-Version"])

    def delete(self, key, *, if_match=None, idempotency_key=None):
        """Deletes a key and reports whether it existed."""
        answer = yield from self._call("DELETE", _path(key), None, {"If-Match": if_match}, idempotency_key)
        return answer.headers.get("Quorate-Deleted") == "1"

    def delete_range(self, *, idempotency_key=None, **query):
        """Deletes by prefix, by start and end, or all=True. Returns the number. atomic=True: up to 1,000, or none.
        For a range that is open on one side, leave out that bound."""
        if not query.get("prefix") and not query.get("all"):
            if "end" in query and not query["end"]:
                raise ValueError(f"end is {query['end']!r}: pass a key, or leave it out to delete up to the last key")
            if "start" in query and query["start"] is None:
                raise ValueError("start is None: pass a key, or leave it out to delete from the first key on")
        return (yield from self._json("DELETE", _target("/v1/kv", **query), key=idempotency_key))["deleted"]

    def add(self, key, delta=1, *, ttl=None, idempotency_key=None, keep_expiry=False):
        """Adds to a counter and returns its new value. A missing key counts as 0. keep_expiry is as for put."""
        if delta is None:
            raise TypeError("delta: want a whole number, not None")
        target = _path(key, op="add", delta=delta, ttl=ttl, keep_expiry=keep_expiry or None)
        return int((yield from self._json("POST", target, key=idempotency_key))["value"])

    def touch(self, key, ttl, *, if_match=None, idempotency_key=None):
        """Lets a key expire after ttl seconds, or never if that is 0. Its value and version stay."""
        target = _path(key, op="touch", ttl=_seconds(ttl))
        yield from self._call("POST", target, None, {"If-Match": if_match}, idempotency_key)

    def scan(self, *, limit=None, page=1000, **query):
        """Iterates over the Items with a prefix, or from start to before end. Also takes reverse, keys_only
        and the options of get. Pages are fetched as needed; together they are not one snapshot."""
        if query.get("delimiter"):
            raise TypeError("scan cannot return the common prefixes of a delimiter: use pages")
        yield from self._list(limit, page, query, lambda found: found.items)

    def pages(self, *, limit=None, page=1000, **query):
        """Iterates over a range as scan does, but yields each Page. With a delimiter, keys that contain it after
        the prefix are folded into common_prefixes. limit counts these too."""
        yield from self._list(limit, page, query, lambda found: [found])

    def _list(self, limit, page, query, select):
        if limit is not None and limit < 0:
            raise ValueError(f"limit is {limit}: want 0 or more, or None for all keys")
        left, cursor = math.inf if limit is None else limit, None
        while left > 0:
            target = _target("/v1/kv", **query, limit=min(page, left), cursor=cursor)
            found = _page((yield from self._json("GET", target)))
            yield from select(found)
            cursor = found.next
            left = left - len(found.items) - len(found.common_prefixes) if cursor else 0

    def query(self, gets=(), ranges=(), **options):
        """Reads keys and ranges as one consistent state, with the options of get. A range is a dict such as
        {"prefix": "user/", "limit": 10}. Returns a Query with an Item or None for each key, and a Page for each
        range. A Page whose next is not None has more items: pass next as the range's "cursor"."""
        if isinstance(gets, (str, bytes)):
            raise TypeError("gets: want a list of keys")
        request = {name: _text(name, value) for name, value in options.items() if value is not None}
        request.update(gets=[_encode({"key": key}) for key in gets], ranges=list(map(_encode, ranges)))
        body = yield from self._json("POST", _QUERY, json.dumps(request).encode(), _JSON)
        return Query([_item(got) if got["found"] else None for got in body["gets"]], list(map(_page, body["ranges"])))

    def watch(self, since=None, *, initial=False, cluster=None, **query):
        """Iterates without an end over the changes of a range, each once: (changes, version). A change is a dict with
        type ("put" or "delete"), key, value and version. Answers may be empty. To continue later, pass the latest
        version as since, and Client.cluster as cluster. key and prefix may be lists. While the watch is not current,
        the attribute waiting of an answer has the reason.

        With initial, the first answer has a put for every key of the range. If the watch falls too far behind, a later
        answer has them again, after a delete for each key that is gone; so the changes always keep a copy right."""
        if initial and since is not None:
            raise ValueError("initial begins with the present state, so it does not go with since")
        keys = set()  # with initial: those that the caller has
        serving = None  # the endpoint that has served the last request, and gets the next
        while True:
            if initial and since is None:
                answer = yield from self._call("GET", _target("/v1/watch", initial=True, **query), state=True)
                body = answer.body
                gone = keys.difference(_decode(event)["key"] for event in body["events"])
            else:
                wait, gone = _WATCH_WAIT if since else 1, ()  # the first answer says from where on
                target = _target("/v1/watch", since=since, wait=wait, **query)
                try:
                    answer = yield from self._call("GET", target, None, {"Quorate-Cluster": since and cluster},
                                                   wait=wait, only=serving)
                except Error as e:
                    if serving and e.retryable:
                        serving = None
                        yield _changes([], since, str(e))
                        yield _Pause(e.retry_after * random.uniform(1, 1.5) if e.code == "overloaded" else 0)
                        continue
                    if not initial or e.code != "cursor_expired":
                        raise
                    since = None
                    continue
                body = json.loads(answer.body)
            since, serving = int(body["version"]), None if body.get("waiting") else answer.endpoint
            self.cluster = cluster = answer.headers.get("Quorate-Cluster") or cluster
            changes = [{"type": "delete", "key": key, "version": since, "initial": True} for key in sorted(gone)]
            changes += map(_decode, body["events"])
            for change in changes if initial else ():
                (keys.discard if change["type"] == "delete" else keys.add)(change["key"])
            yield _changes(changes, since, body.get("waiting"))
            if body.get("waiting"):  # the node may be cut off
                answer.endpoint.aside_until = time.monotonic() + 5
                yield _Pause(0.25)

    def lock(self, key, *, ttl=15, wait=0, value=b""):
        """Acquires a lock and returns it as a Lock, which is renewed until it is released. Others wait for ttl if this
        process dies, and can read value from the key. Raises ConditionFailed if another client holds the lock for
        longer than wait."""
        ttl, wait, began = _seconds(ttl), _seconds(wait), time.monotonic()
        if ttl <= 0:
            raise ValueError("ttl: want a time above 0")
        while True:
            sent, waited = _clocks(), time.monotonic() - began
            turn = min(wait - waited, 30) if wait > waited else None  # waited keeps the place in line
            target, version = _path(key, ttl=ttl, wait=turn, waited=turn and waited), None
            put = "PUT", target, _bytes(value, "value"), {"If-None-Match": "*"}, uuid.uuid4().hex
            try:
                answer = yield from self._call(*put, wait=turn)
                version = int(answer.headers["Quorate-Version"])
                if _elapsed(sent) > ttl / 3:  # the lock began at some time since; renew it to know when it ends
                    sent, target = _clocks(), _path(key, op="touch", ttl=ttl)
                    yield from self._call("POST", target, None, {"If-Match": version}, timeout=ttl)
                return self._new_lock(key, version, ttl, sent)
            except ConditionFailed:
                if time.monotonic() - began >= wait:
                    raise
            except BaseException as e:  # also a cancellation or Ctrl-C
                if version or not isinstance(e, Error) or e.outcome == "unknown":
                    self._finish(self._abandon(key, *put))
                raise

    def _abandon(self, key, method, target, value, headers, idempotency_key):
        """Releases a lock that a put may have taken. It repeats the put without its wait: the answer has the lock's
        version, or is a refusal that also holds for a copy of the put that arrives later."""
        with contextlib.suppress(Error):  # the lock is not ours, or it expires
            headers = {**headers, "Quorate-Waited": "1m"}
            answer = yield from self._call(method, target, value, headers, idempotency_key, timeout=_ABANDON_TIMEOUT)
            headers = {"If-Match": answer.headers["Quorate-Version"]}
            yield from self._call("DELETE", _path(key), None, headers, timeout=_ABANDON_TIMEOUT)

    def txn(self, then, *, if_=(), else_=(), idempotency_key=None):
        """Applies all operations of then if all conditions of if_ hold, otherwise those of else_.
        Returns a Transaction. Without else_, a false condition raises ConditionFailed."""
        if_, then, else_ = _listed(if_), _listed(then), _listed(else_)
        body = yield from self._json("POST", "/v1/txn", _body({"if": if_, "then": then, "else": else_}), _JSON,
                                     idempotency_key)
        return _transaction(body, then if body["succeeded"] else else_)

    def batch(self, ops, *, idempotency_key=None):
        """Applies independent operations, written as for txn, and returns the result of each. The
        result of an operation that has failed despite retries is an Error, which is not raised. To complete the batch,
        pass all operations again with that error's idempotency_key."""
        batch = _Batch(_listed(ops))
        key = _not_empty("idempotency_key", idempotency_key) or uuid.uuid4().hex
        try:
            yield from self._call("POST", "/v1/batch", _body({"ops": batch.ops}), _JSON, key, batch=batch)
        except Error:
            if not batch.results:
                raise
        return batch.final(key)

    def keyspaces(self):
        """Returns the keyspaces, as dicts with the fields of the HTTP API."""
        return (yield from self._json("GET", "/v1/keyspaces"))["keyspaces"]

    def keyspace(self, name):
        """Returns one keyspace with its usage, or raises NotFound."""
        return (yield from self._json("GET", _keyspace(name)))

    def set_keyspace(self, name, *, prefix=None, quota_bytes=None, default_ttl=None, history=None):
        """Creates a keyspace, or changes the given settings. Returns it."""
        order = {"prefix": prefix, "default_ttl": default_ttl, "history": history}
        order = _encode({field: value for field, value in order.items() if value is not None})
        if quota_bytes is not None:
            order["quota_bytes"] = quota_bytes
        return (yield from self._json("PUT", _keyspace(name), json.dumps(order).encode(), _JSON, wait=45))

    def drop_keyspace(self, name):
        """Begins to delete a keyspace with all its keys."""
        yield from self._call("DELETE", _keyspace(name))

    def lease(self, keyspace, ttl):
        """Grants a lease and returns it as a Lease, which is renewed until it is closed."""
        sent = _clocks()
        return self._new_lease(keyspace, (yield from _Calls.grant_lease(self, keyspace, ttl)), _seconds(ttl), sent)

    def grant_lease(self, keyspace, ttl):
        """Creates a lease that expires after ttl, at least 2 seconds, unless it is renewed. Returns its id."""
        return int((yield from self._json("POST", _target(_keyspace(keyspace, "leases"), ttl=ttl)))["id"])

    def renew_lease(self, keyspace, lease):
        """Begins the TTL of a lease again, or raises NotFound."""
        yield from self._call("POST", _keyspace(keyspace, "leases", lease, "renew"))

    def revoke_lease(self, keyspace, lease):
        """Deletes a lease and its keys, or raises NotFound. Returns the number of keys."""
        return (yield from self._json("DELETE", _keyspace(keyspace, "leases", lease)))["deleted"]

    def leases(self, keyspace):
        """Iterates over the leases of a keyspace, as dicts with id, ttl in seconds, expires and the number of keys."""
        body = {"next": None}
        while "next" in body:
            body = yield from self._json("GET", _target(_keyspace(keyspace, "leases"), after=body["next"]))
            for lease in body["leases"]:
                lease.update(id=int(lease["id"]), ttl=_seconds(lease["ttl"]), expires=_time(lease["expires"]))
                yield lease

    def _json(self, *request, **options):
        return json.loads((yield from self._call(*request, **options)).body)

    def _call(self, method, target, body=None, headers=None, key=None, wait=None, timeout=math.inf, state=False,
              batch=None, only=None):
        """Sends a request, again if necessary, until it succeeds or has a final error. All attempts share wait, which
        adds to the timeout. With state, the answer is a watch's stream, which is read to the end of the state.
        With only, that endpoint has little time to answer, and its failure is final."""
        headers, writes = {"User-Agent": "quorate-python", **(headers or {})}, _writes(method, target)
        if _not_empty("if_match", headers.get("If-Match")):
            headers["If-Match"] = f'"{headers["If-Match"]}"'
        if writes and not _KEYSPACE.fullmatch(target):  # changes of the cluster take neither
            headers["Idempotency-Key"] = _not_empty("idempotency_key", key) or uuid.uuid4().hex
            headers["Quorate-Fence"] = self._fence
        endpoint, pause, unknown, attempts = None, 0.025, False, 0
        renews = timeout != math.inf  # only locks and leases set a timeout of their own
        timeout, wait = min(timeout, self._timeout), _seconds(wait or 0)
        start = time.monotonic() if wait or renews or state else (yield _Turn(timeout))
        deadline, closes = start + timeout, self._waits.closes
        yield from self._names.refresh(timeout / 4)
        yield from self._identity.check(timeout / 4)
        while True:
            began, attempts = time.monotonic(), attempts + 1
            endpoint = only or _nearest(self._endpoints, endpoint, began)
            left = min(deadline - began, timeout * 0.4, 60)  # a node that has vanished must not use up the whole time
            left, rest = min(left, _WATCH_LATE) if only else left, wait  # rest is what remains of the wait
            if wait and attempts > 1:
                rest = max(wait - (began - start), 0)
                if writes:  # the idempotency key is bound to the target
                    headers["Quorate-Waited"] = _text("waited", began - start)
                else:
                    least = min(wait, left / 2) if target.startswith("/v1/watch") else 0  # it needs time to begin
                    target = re.sub("(?<=[?&]wait=)[^&]*", _text("wait", max(rest, least, 0.001)), target)
            headers["Quorate-Timeout"] = f"{max(int((left - min(left / 10, 0.2)) * 1000), 1)}ms"
            if not unknown:  # another token or cluster would not know the idempotency key, and write a second time
                headers["Authorization"], headers["Quorate-Expect-Cluster"] = self._token.header(), self._identity.id
            answer = None
            try:
                if wait and closes != self._waits.closes:
                    raise _closed()
                answer = yield _Attempt(endpoint, method, target, body, {n: v for n, v in headers.items() if v},
                                        max(left, 0.001) + rest, wait and self._waits, _State() if state else None)
                self._identity.note(endpoint, answer.headers.get("Quorate-Cluster"))
                if batch:
                    batch.merge(answer.body)
                self._retries.succeeded(attempts > 1)
                return answer
            except Error as e:
                error, now, again = e, time.monotonic(), e.retryable and not only
            if not error.retryable:  # such as NotFound
                self._retries.succeeded(attempts > 1)
            if batch and not answer and error.outcome == "unknown":
                batch.lost = True
            if not error.status or error.code in ("draining", "unavailable", "timeout", "outcome_unknown"):
                endpoint.aside_until = now + min(max((now - began - rest) * 8, 2), 10)  # longer if it cost more time
                self._names.refresh_after(1)
            unknown = unknown or error.outcome == "unknown"
            overloaded, unsent = error.code == "overloaded", not error.status and error.code == "unavailable"
            if not unsent:  # a wrong address should not take the whole wait to show
                deadline = start + wait + timeout
            if not error.status and not unsent:  # a NAT that has forgotten one connection has forgotten all
                for each in self._endpoints:
                    each.distrust_idle(began)
            tried_all = len(self._endpoints) <= (1 if renews else attempts)  # a renewal keeps trying the others
            least = error.retry_after if overloaded or tried_all else 0
            free = renews or unsent or not error.retryable or attempts == 1 and not overloaded
            if error.code == "unauthenticated":
                again = self._token.header(age=0) != headers["Authorization"] and not unknown
            elif error.code == "wrong_cluster":
                yield from self._identity.survey(timeout / 4)
                error, now = self._identity.failure() or error, time.monotonic()
                again = not unknown and not self._identity.mixed
            while again:
                left = deadline - 0.05 - now
                again = max(pause, least) <= left
                if again:
                    yield _Pause(max(pause * random.uniform(0.5, 1), min(least * random.uniform(1, 1.5), left)))
                    now, pause, least = time.monotonic(), min(pause * 2, 1), 0
                    if free or self._retries.take():
                        break
            if not again:
                if unknown and not isinstance(error, Conflict):
                    error = _in_doubt(error)
                error.idempotency_key = headers.get("Idempotency-Key")
                raise error


class _Batch:
    """The results of a batch over all its attempts."""

    def __init__(self, ops: list) -> None:
        self.ops, self.results = ops, []
        self.lost = False  # an attempt without results may have been applied

    @staticmethod
    def unsettled(result: object) -> bool:
        """Reports whether another attempt may have another result."""
        return isinstance(result, Error) and (result.retryable or not isinstance(result, (Conflict, NotFound)))

    def merge(self, body: bytes) -> None:
        """Records the results of an attempt. Raises an Error if another attempt may improve them."""
        latest, again = list(map(_decode, json.loads(body)["results"], self.ops)), None
        for i, before in enumerate(self.results or latest):
            if not self.unsettled(before):
                latest[i] = before
            elif self.unsettled(latest[i]):
                if latest[i].retryable:
                    again = latest[i]
                if before.outcome == "unknown":
                    latest[i] = _in_doubt(latest[i])
        self.results = latest
        if again:
            raise _error(again.code, True, "a part of the batch has failed", "unknown", again.status)

    def final(self, key: str) -> list:
        results = [_in_doubt(result) if self.lost and self.unsettled(result) else result for result in self.results]
        for result in results:
            if isinstance(result, Error):
                result.idempotency_key = key
        return results


# A request that applies the decision of transact. round counts the refused ones before it.
_Commit = collections.namedtuple("_Commit", "round body sent")


class _Commits:
    """The commits that callers of transact may repeat, by idempotency key. It has no lock, which a fork could leave
    held: a race between threads forgets a commit a little sooner or later."""

    AGE_MAX = 540  # seconds; the cluster remembers a key for a little longer
    COUNT_MAX, BYTES_MAX = 10_000, 32 << 20

    def __init__(self) -> None:
        self.commits, self.bytes = collections.OrderedDict(), 0

    def get(self, key: str) -> "_Commit | None":
        commit = self.commits.get(key)
        return commit if commit and _elapsed(commit.sent) < self.AGE_MAX else None

    def add(self, key: str, commit: _Commit) -> None:
        replaced = self.commits.pop(key, None)
        self.bytes += len(commit.body) - (len(replaced.body) if replaced else 0)
        with contextlib.suppress(KeyError):  # none is left
            while len(self.commits) >= self.COUNT_MAX or self.bytes > self.BYTES_MAX:
                dropped = len(self.commits.popitem(last=False)[1].body)
                self.bytes -= dropped
        self.commits[key] = commit


class _Transact:
    """One call of transact, without its I/O and without the calls of the caller's function."""

    RANDOM = "quorate-transact-"  # begins the keys that the client chooses
    in_doubt = _Commits()  # with such keys. They are unique, so any client of the process may repeat them.

    def __init__(self, client: _Calls, key: "str | None") -> None:
        self.client, self.given = client, _not_empty("idempotency_key", key)
        self.key = key or self.RANDOM + uuid.uuid4().hex
        self.commits = self.in_doubt if self.key.startswith(self.RANDOM) else client._commits
        self.deadline, self.round = time.monotonic() + client._timeout, 0
        self.read = {}  # the Item or None of each key
        self.unread = {}  # the Error of each key whose read has failed; None if it has not ended
        self.refusal = None  # describes why the last commit was refused

    def resume(self):
        """Repeats the commit of an earlier call with the same key. Returns its result, or None to decide anew."""
        commit = self.commits.get(self.key)
        if not commit:
            if self.given and self.commits is self.in_doubt:
                raise self.unknown("this process does not remember the transaction")
            return None
        try:
            return (yield from self.send(commit))
        except ConditionFailed:
            return None
        except (Conflict, OutcomeUnknown):
            raise
        except Error as e:
            raise self.unknown(f"it could not be repeated ({e})") from e

    def get(self, key):
        key, read, unread = _bytes(key), self.read, self.unread
        if key not in read:  # a key that is read again is the same
            unread[key] = None
            try:
                read.setdefault(key, (yield from _Calls.find(self.client, key)))
            except Error as e:
                unread[key] = e
                raise
            unread.pop(key, None)
        return read[key]

    def facts(self) -> list:
        return [_unchanged(key, item) for key, item in self.read.items()]

    def stands(self, error: Exception):
        """Reports whether an exception of the function is final. It may be due to reads of different moments."""
        if isinstance(error, ConditionFailed):  # of a write that the function has made itself
            yield from self.retry(error, own=True)
            return False
        if len(self.read) > 1 and not self.unread:
            try:
                yield from _Calls.txn(self.client, (), if_=self.facts())
            except ConditionFailed as e:
                yield from self.retry(e, own=False)
                return False
            except OutcomeUnknown as e:
                raise _unanswered(False, f"the reads could not be confirmed: {e}") from error
        return True

    def commit(self, then: list):
        """Applies the operations. Returns a Transaction, or None to decide anew."""
        for error in filter(None, self.unread.values()):
            raise error
        if self.unread:  # the function has decided without these; next time it gets them at once
            if time.monotonic() >= self.deadline:
                raise _unanswered(False, "the function of transact did not wait for its reads")
            for key in list(self.unread):
                yield from self.get(key)
            return None
        facts = self.facts()
        if not facts and not then:
            return Transaction(True, 0, [])
        try:
            return (yield from self.send(_Commit(self.round, _body({"if": facts, "then": then}), _clocks())))
        except ConditionFailed as e:
            yield from self.retry(e, own=(e.failed_guard or 0) >= len(facts))

    def retry(self, error: ConditionFailed, own: bool):
        """Prepares another run, or raises the error. A condition of the function's own is final when it has failed
        twice in the same way: the first time, it may rest on an outdated read."""
        refusal = error.failed_guard, error.version, self.read
        if own and refusal == self.refusal or time.monotonic() >= self.deadline:
            raise error
        self.read, self.unread, self.refusal = {}, {}, refusal
        yield _Pause(random.uniform(0, 0.1))

    def send(self, commit: _Commit):
        self.round = commit.round + 1
        if self.given:
            self.commits.add(self.key, commit)
        try:
            body = yield from self.client._json("POST", "/v1/txn", commit.body, _JSON, f"{self.key}.{commit.round}")
        except Error as e:
            if e.code == "idempotency_mismatch":
                raise self.unknown("another call has used its idempotency key") from e
            if e.outcome == "unknown":
                self.commits.add(self.key, commit)
            e.idempotency_key = self.key if e.outcome == "unknown" else self.given
            raise
        return _transaction(body, json.loads(commit.body).get("then", ()))

    def unknown(self, why: str) -> Error:
        error = _unanswered(True, f"an earlier call may have been applied, and {why}: read the keys")
        error.idempotency_key = self.key
        return error


def _drive(steps, stop=None):
    """Performs the I/O of a call, yields its items and returns its result. The event stop ends it in a pause."""
    resume, reply = steps.send, None
    with contextlib.closing(steps):
        while True:
            try:
                step = resume(reply)
            except StopIteration as end:
                return end.value
            resume, reply = steps.send, None
            if isinstance(step, _Attempt):
                try:
                    reply = step.endpoint.send(step)
                except Error as e:
                    resume, reply = steps.throw, e
            elif isinstance(step, _Turn):  # the number of threads bounds that of connections
                reply = time.monotonic()
            elif isinstance(step, _Survey):
                reply = _survey(*step)
            elif not isinstance(step, _Pause):
                yield step
            elif not stop:
                time.sleep(step.seconds)
            elif stop.wait(step.seconds):
                return None


def _run(steps, stop=None):
    """Returns the result of a call that has no items."""
    try:
        next(_drive(steps, stop))
    except StopIteration as end:
        return end.value


def _offers_calls(wrap):
    """Returns a class decorator that adds wrap(call, iterates) for each public method of _Calls."""
    def decorate(cls):
        for name, call in vars(_Calls).items():
            if callable(call) and not name.startswith("_"):
                method = functools.wraps(call)(wrap(call, name in ("scan", "pages", "watch", "leases")))
                method.__module__, method.__qualname__ = cls.__module__, f"{cls.__name__}.{name}"
                setattr(cls, name, method)
        return cls
    return decorate


def _blocking(call, iterates):
    perform = _drive if iterates else _run
    return lambda *args, **options: perform(call(*args, **options))


@_offers_calls(_blocking)
class Client(_Calls):
    """A client of a cluster, by the addresses of some of its nodes; each serves any request.
    ca_file is the output of 'quorate cert'. timeout bounds a call with its retries; a write that is sent
    again is applied once. With fence, from QUORATE_FENCE, writes need the lock of 'quorate lock'.
    token_file is read again when it is renewed.
    Without endpoints, the QUORATE_* variables of the command line supply every argument that is None.
    """

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()

    def close(self):
        """Closes the idle connections, and ends the calls of other threads that wait, as for a lock."""
        self._waits.end()
        for endpoint in self._endpoints:
            endpoint.close_idle()

    def transact(self, decide, *, idempotency_key=None):
        """Calls decide(get), which reads keys and returns operations as for txn, and applies these if nothing
        that was read has changed. Otherwise it calls decide again. get returns an Item, or None. If a read fails,
        nothing is written. After OutcomeUnknown, call it again with the error's idempotency_key."""
        call = _Transact(self, idempotency_key)
        done = _run(call.resume())
        while not done:
            try:
                # A generator reads only when it is listed, and its reads are conditions too.
                then = _listed(decide(lambda key: _run(call.get(key))))
            except Exception as e:
                if _run(call.stands(e)):
                    raise
            else:
                done = _run(call.commit(then))
        return done

    def _finish(self, steps):
        """Runs a call in a thread, for which the interpreter waits at its exit."""
        def finish():
            _run(steps)
            for endpoint in self._endpoints:  # the client may be closed by now
                endpoint.close_idle()

        with contextlib.suppress(RuntimeError):  # no thread can start
            threading.Thread(target=finish, name="quorate-release", daemon=False).start()

    def _new_lock(self, *args):
        return Lock(self, *args)

    def _new_lease(self, *args):
        return Lease(self, *args)


class _LockCalls:
    """The state and calls of Lock and aio.Lock. event is the class of their events."""

    def _hold(self, client, key, version, ttl, renewed, event):
        vars(self).update(vars(client))
        self.key, self.version, self.lost = _bytes(key), version, event()
        own = f'{urllib.parse.quote(self.key)}="{version}"'
        outer = client._fence.decode() if isinstance(client._fence, bytes) else client._fence
        self.fence = self._fence = f"{outer}, {own}" if outer else own
        self._client, self._ttl, self._renewed, self._released = client, ttl, renewed, event()
        self._entered = threading.Lock()

    def _enter(self):
        if not self.held:
            raise _error("fence_lost", False, f"the lock {self.key!r} was released or lost: call lock() for each block")
        if not self._entered.acquire(blocking=False):
            raise RuntimeError(f"another block uses the lock {self.key!r}: call lock() for each block")
        return self

    @property
    def held(self):
        """Whether the lock is certainly not released or expired, as far as this process knows."""
        return not self._released.is_set() and not self.lost.is_set() and self._left() > 0

    def _left(self):
        return self._ttl - _elapsed(self._renewed)

    def _keep(self):
        """Renews after each third of the TTL, counted from when the last successful renewal was sent."""
        pause = self._left() - self._ttl * 2 / 3
        try:
            while True:
                yield _Pause(max(pause, 0))
                sent, left = _clocks(), self._left()
                if left <= 0:
                    break
                try:
                    yield from self._call("POST", _path(self.key, op="touch", ttl=self._ttl), timeout=left)
                    self._renewed = sent
                    pause = self._left() - self._ttl * 2 / 3
                except Error as e:
                    if _refused(e):
                        break
                    pause = min(self._left(), self._ttl / 10)
        finally:
            if not self._released.is_set():
                self.lost.set()

    def _delete(self, held):
        try:
            yield from self._client._call("DELETE", _path(self.key), None, {"If-Match": self.version},
                                          timeout=self._ttl)
        except Error as e:
            if isinstance(e, Conflict) or not held:
                self.lost.set()
                raise _error("fence_lost", False, f"the lock {self.key!r} was lost before it was released") from e


class Lock(_LockCalls, Client):
    """A lock that Client.lock has acquired. It is also a client whose writes are applied only as long as the lock is
    held; after that they raise FenceLost. version is the fencing token, and fence is for Client(fence=...) in other
    processes. The threading.Event lost is set when the lock is gone, or could not be renewed in time."""

    def __init__(self, client, key, version, ttl, renewed):
        self._hold(client, key, version, ttl, renewed, threading.Event)
        self._pid = os.getpid()
        self._keeper = threading.Thread(target=_run, args=(self._keep(), self._released), name="quorate-lock",
                                        daemon=True)
        self._keeper.start()

    def release(self):
        """Ends the lock, or leaves it to expire if the cluster cannot be reached. Raises FenceLost if it was lost
        before. Does nothing the second time, or in a forked child."""
        if self._released.is_set() or self._pid != os.getpid():
            return
        held = self.held
        self._released.set()
        self._keeper.join()
        _run(self._delete(held))

    def close(self):
        """Releases the lock."""
        self.release()

    def __enter__(self):
        return self._enter()

    def __exit__(self, kind, *exception):
        with contextlib.suppress(*[FenceLost] if kind else []):  # do not hide the block's own exception
            self.release()


class _LeaseCalls:
    """The state and calls of Lease and aio.Lease."""

    def _hold(self, client, keyspace, lease, event):
        self.id, self.lost, self.error = lease, event(), None
        self._client, self._keyspace, self._closed = client, keyspace, event()
        self._entered = threading.Lock()

    def _enter(self):
        if self.error:
            raise self.error
        if self._closed.is_set() or not self._entered.acquire(blocking=False):
            raise RuntimeError(f"the lease {self.id} is closed, or another block uses it: call lease() for each block")
        return self

    def _keep(self, ttl, renewed):
        """Renews until the cluster refuses. It spares a lease during an outage, so the TTL alone ends nothing."""
        target, pause = _keyspace(self._keyspace, "leases", self.id, "renew"), ttl / 3 - _elapsed(renewed)
        try:
            while not self.error:
                yield _Pause(max(pause, 0))
                sent, left = _clocks(), ttl - _elapsed(renewed)
                if left <= 0:
                    self.lost.set()
                try:
                    yield from self._client._call("POST", target, timeout=left if left > 0 else ttl)
                    renewed, pause = sent, ttl / 3 - _elapsed(sent)
                    self.lost.clear()
                except Error as e:
                    self.error, pause = e if _refused(e) else None, min(ttl / 10, 1)
                    if left > 0:
                        pause = min(pause, ttl - _elapsed(renewed))
        finally:
            if not self._closed.is_set():
                self.lost.set()

    def _revoke(self):
        with contextlib.suppress(NotFound, Unavailable, OutcomeUnknown):
            yield from _Calls.revoke_lease(self._client, self._keyspace, self.id)


class Lease(_LeaseCalls):
    """A lease that Client.lease has granted. Pass its id to put. The threading.Event lost is set when the lease is
    gone, or could not be renewed in time. Renewals continue through an outage, and lost is cleared if the lease has
    survived it. They end when the cluster refuses one; error is then that Error."""

    def __init__(self, client, keyspace, lease, ttl, renewed):
        self._hold(client, keyspace, lease, threading.Event)
        self._pid = os.getpid()
        self._keeper = threading.Thread(target=_run, args=(self._keep(ttl, renewed), self._closed),
                                        name="quorate-lease", daemon=True)
        self._keeper.start()

    def __enter__(self):
        return self._enter()

    def __exit__(self, *exception):
        self.close()

    def close(self):
        """Revokes the lease, or leaves it to expire if the cluster cannot be reached. Does nothing the second time,
        or in a forked child."""
        if self._closed.is_set() or self._pid != os.getpid():
            return
        self._closed.set()
        self._keeper.join()
        _run(self._revoke())


class _RetryBudget:
    """Keeps the retries of all calls of a client from multiplying the load on a cluster that is failing."""

    def __init__(self) -> None:
        self._tokens, self._at = 20.0, time.monotonic()

    # There is no lock, which a fork could leave held: a race between threads miscounts by one token.
    def take(self) -> bool:
        """Takes a token for a retry, and reports whether there was one."""
        now = time.monotonic()
        tokens = min(self._tokens + (now - self._at) * 2, 20)
        self._tokens, self._at = tokens - (tokens >= 1), now
        return tokens >= 1

    def succeeded(self, retried: bool) -> None:
        """Earns the tokens for a call that the cluster has served."""
        self._tokens = min(self._tokens + (2 if retried else 0.1), 20)


class _Token:
    """A fixed token, or the one that a file holds now."""

    def __init__(self, token: "str | None", path: "str | None") -> None:
        self.path, self.read_at = path, time.monotonic()
        self.value = self.read() if path else _bearer(token)
        self.found = _clocks()  # when the file last had a token

    def read(self) -> "str | None":
        with open(self.path, encoding="utf-8-sig", errors="replace") as file:
            return _bearer(file.read())

    def header(self, age: float = 1) -> "str | None":
        """Returns the header Authorization. It reads the file if the last read is older than age."""
        if self.path and time.monotonic() - self.read_at >= age:
            value = None
            with contextlib.suppress(OSError, ValueError):
                value = self.read()
            if value:
                self.value, self.found = value, _clocks()
            elif _elapsed(self.found) >= _TOKEN_GRACE:
                self.value = None
            self.read_at = time.monotonic()
        return self.value


class _Waits:
    """The connections on which the calls of a blocking client wait, so that close can end these calls."""

    def __init__(self) -> None:
        self.closes, self.sockets = 0, {}  # the process of each socket

    def end(self) -> None:
        self.closes += 1
        for sock, pid in self.sockets.copy().items():
            if pid == os.getpid():
                with contextlib.suppress(OSError):  # the call has just ended
                    socket.socket.shutdown(sock, socket.SHUT_RDWR)  # below TLS, which the other thread is using


class _Names:
    """Keeps an endpoint for each address of a name that has several. Other names are resolved for each connection."""

    def __init__(self, endpoints: "list[_Endpoint]", tls: ssl.SSLContext) -> None:
        self.endpoints, self.tls = endpoints, tls
        self.current = {given: [given] for given in endpoints}
        self.named = [given for given in endpoints if _is_name(given.host)]
        self.thread, self.began, self.awaited = None, -math.inf, False

    def refresh(self, timeout: float):
        """Resolves the names if that is due. Only the first calls wait for the result."""
        self.refresh_after(30)
        while not self.awaited and self.busy() and time.monotonic() - self.began < timeout:
            yield _Pause(0.002)
        self.awaited = True

    def busy(self) -> bool:
        return bool(self.thread and self.thread.is_alive())

    def refresh_after(self, age: float) -> None:
        if self.named and time.monotonic() - self.began >= age and not self.busy():
            self.began = time.monotonic()
            self.thread = threading.Thread(target=self.resolve, name="quorate-names", daemon=True)
            with contextlib.suppress(RuntimeError):  # no thread can start
                self.thread.start()

    def resolve(self) -> None:
        for given in self.named:
            try:
                addresses = {info[4][0] for info in socket.getaddrinfo(given.host, given.port, 0, socket.SOCK_STREAM)}
            except (OSError, UnicodeError):  # the known addresses may still work
                continue
            known = {endpoint.address: endpoint for endpoint in self.current[given]}
            self.current[given] = [known.pop(address, None) or _Endpoint(given.url, self.tls, address)
                                   for address in (addresses if len(addresses) > 1 else [None])]
            self.endpoints[:] = [endpoint for group in self.current.values() for endpoint in group]
            for gone in known.values():
                gone.close_idle()


def _is_name(host: str) -> bool:
    """Reports whether a host may stand for several machines."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return host != "localhost"
    return False


class _Identity:
    """The cluster that a client uses. Its calls fail while the endpoints belong to different clusters."""

    def __init__(self, endpoints: "list[_Endpoint]") -> None:
        self.endpoints, self.id, self.mixed = endpoints, None, ""  # mixed describes the endpoints that disagree
        self.due, self.surveyed, self.adopted = len(endpoints) > 1, -math.inf, -math.inf

    def failure(self) -> "Error | None":
        return _error("wrong_cluster", False, self.mixed) if self.mixed else None

    def check(self, timeout: float):
        if self.due and time.monotonic() - self.surveyed >= 1:
            yield from self.survey(timeout)
        if self.mixed:
            raise self.failure()

    def note(self, endpoint: "_Endpoint", cluster: "str | None") -> None:
        if cluster:
            endpoint.cluster, self.id = cluster, self.id or cluster
            if cluster != self.id:
                self.due, self.surveyed = True, -math.inf

    def survey(self, timeout: float):
        answers = yield _Survey(self.endpoints, timeout)
        now, named = time.monotonic(), {}
        for endpoint, cluster in answers.items():
            if cluster:
                endpoint.cluster, named[cluster] = cluster, endpoint.url
        if self.id and named and self.id not in named:  # it may have been rebuilt from a backup
            silent = [e.url for e in self.endpoints if e.cluster == self.id]
            if silent or now - self.adopted < 60:
                named[self.id] = silent[0] if silent else "an earlier response"
            elif len(named) == 1:
                self.id, self.adopted = None, now
        if len(named) > 1:
            which = ", ".join(f"{url} is of {cluster}" for cluster, url in named.items())
            self.mixed = f"the endpoints belong to different clusters: {which}"
        elif named:
            self.id, self.mixed = next(iter(named)), ""
        self.surveyed, self.due = now, bool(self.mixed) or not answers


def _survey(endpoints: "list[_Endpoint]", timeout: float) -> "dict[_Endpoint, str | None]":
    """Asks all endpoints for their cluster at once. After the first answer, the others have little time left."""
    def ask(endpoint: _Endpoint) -> None:
        try:
            with contextlib.closing(endpoint.new(timeout=min(timeout, _FAR))) as conn:
                conn.request("GET", "/livez")
                with conn.getresponse() as answer:
                    results.put({endpoint: answer.headers["Quorate-Cluster"]})
        except (OSError, http.client.HTTPException):
            results.put({})

    results, answers, began = queue.SimpleQueue(), {}, time.monotonic()
    with contextlib.suppress(queue.Empty, RuntimeError):  # the time is over, or no thread can start
        for endpoint in endpoints:
            threading.Thread(target=ask, args=(endpoint,), name="quorate-survey", daemon=True).start()
        for _ in endpoints:
            answers.update(results.get(timeout=max(began + min(timeout, _FAR) - time.monotonic(), 0)))
            if answers:
                timeout = min(timeout, 2 * (time.monotonic() - began) + 0.3)
    return answers


class _State:
    """Collects the state at the beginning of a watch's stream."""

    def __init__(self) -> None:
        self.events, self.rest = [], []

    def feed(self, data: bytes) -> "dict | None":
        """Returns the state, in the form of other answers, once it is complete. Empty data ends the stream."""
        if not data:
            raise http.client.IncompleteRead(b"")
        self.rest.append(data)
        if b"\n" not in data:
            return None
        *lines, rest = b"".join(self.rest).split(b"\n")
        self.rest = [rest]
        for event in map(json.loads, lines):
            if event["type"] == "error":
                raise _error(**event["error"])
            if event["type"] == "synced":
                return {"events": self.events, "version": event["version"]}
            if event["type"] == "snapshot":
                self.events = []
            elif event["type"] == "put":
                self.events.append(event)
        return None


class _Endpoint:
    """A node and the idle connections to it."""
    def __init__(self, url, tls, address=None):
        parts = urllib.parse.urlsplit(url if "://" in url else "http://" + url)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.path.strip("/"):
            raise ValueError(f"endpoint {url!r}: want http(s)://host:port")
        self.url, self.idle, self.aside_until = url, [], 0  # after a failure, others are preferred until then
        self.distance, self.calls, self.measured = 0.0, 0, (0, 0.0)  # the round trip or 0; by which process, until when
        self.cluster = None  # the id that the node named last
        self.origin = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self.age = 0.0  # seconds between the last measurement and the next
        secure, plain = functools.partial(http.client.HTTPSConnection, context=tls), http.client.HTTPConnection
        self.kind = secure if parts.scheme == "https" else plain
        self.host, self.port, self.address = parts.hostname, parts.port, address  # address: one of several of the host
        self.distrusted = -math.inf  # when the idle connections were last given up

    def new(self, timeout: float) -> http.client.HTTPConnection:
        conn = self.kind(self.host, self.port, timeout=timeout)
        if self.address:  # the header Host and the certificate keep the name
            conn._create_connection = lambda to, *options: socket.create_connection((self.address, to[1]), *options)
        return conn

    def close_idle(self) -> None:
        with contextlib.suppress(IndexError):  # none is left
            while True:
                self.idle.pop()[0].close()

    def distrust_idle(self, began: float) -> None:
        """Gives up the idle connections after an attempt without an answer, unless that was done since it began."""
        if self.distrusted < began:
            self.distrusted = time.monotonic()
            self.close_idle()

    def measure_soon(self, now: float) -> None:
        """Measures the round trip in a thread if that is due. It takes no lock, which a fork could leave held."""
        self.calls += 1
        pid, until = self.measured
        if self.calls > 2 and (now >= until or pid != os.getpid() and self.distance == _FAR):
            self.measured, self.distance = (os.getpid(), now + 30), self.distance if pid else _FAR
            with contextlib.suppress(RuntimeError):  # no thread can start, as at the interpreter's exit
                threading.Thread(target=self.measure, name="quorate-distance", daemon=True).start()

    def measure(self) -> None:
        """The fastest of three requests counts, whatever the answer. They carry no token."""
        best, before = _FAR, self.distance
        try:
            with contextlib.closing(self.new(timeout=_FAR)) as conn:
                for _ in range(3):
                    began = time.monotonic()
                    conn.request("GET", "/livez")
                    with conn.getresponse() as answer:
                        answer.read(65536)
                    best = min(best, max(time.monotonic() - began, 1e-6))
                    self.distance = min(self.distance or best, best)
            self.distance = (self.distance + best) / 2  # a busy moment must not drive the client away
            # A busy node seems far away, so a long round trip is confirmed: soon at first, then less often.
            grown = self.distance > 1.25 * before
            self.age = 30.0 if self.distance <= 0.01 else 0.05 if grown else min(max(2 * self.age, 0.05), 30.0)
            self.measured = os.getpid(), time.monotonic() + self.age
        except (OSError, http.client.HTTPException) as e:
            if isinstance(e, ConnectionError) and self.distance == _FAR:
                self.distance = 0.0  # it is down, which says nothing about distance
            self.measured = os.getpid(), time.monotonic() + 1

    def connect(self, timeout):
        with contextlib.suppress(IndexError):  # none is idle
            while True:
                conn, pid, used = self.idle.pop()
                # After a fork, the parent and other children have the same socket.
                if pid == os.getpid() and _elapsed(used) < _IDLE_MAX:
                    with selectors.DefaultSelector() as s:
                        s.register(conn.sock, selectors.EVENT_READ)
                        if not s.select(0):  # readable would mean that the node has closed it
                            return conn
                conn.close()  # sends nothing while another process has the socket, not even with TLS
        conn = self.new(timeout=timeout)
        conn.connect()
        return conn

    def send(self, attempt):
        """Makes one attempt and returns its _Answer, or raises an Error."""
        deadline = time.monotonic() + attempt.timeout
        try:
            conn = self.connect(min(attempt.timeout, 1))
        except OSError as e:
            raise _broken(attempt, False, e) from e
        sock, waiting = conn.sock, attempt.waits.sockets if attempt.waits else {}
        waiting[sock] = os.getpid()
        try:
            conn.sock.settimeout(max(deadline - time.monotonic(), 0.001))
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # it may have answered before the end
                conn.request(attempt.method, attempt.target, attempt.body, attempt.headers)
            answer, data = conn.getresponse(), None
            if attempt.state and answer.status == 200:
                with contextlib.closing(conn), answer:
                    while not data:
                        data = attempt.state.feed(answer.read1(65536))
            else:
                data = answer.read()
        except (OSError, http.client.HTTPException) as e:
            conn.close()
            raise _broken(attempt, True, e) from e
        except BaseException:  # such as Ctrl-C; the node must not keep a request waiting
            conn.close()
            raise
        finally:
            del waiting[sock]
        if conn.sock:  # the node keeps the connection open
            self.idle.append((conn, os.getpid(), _clocks()))
        return _answer(attempt, answer.status, answer.headers, data)


def _answer(attempt, status, headers, data):
    """Returns the _Answer to an attempt, or raises the Error in it."""
    if status < 300:
        attempt.endpoint.aside_until = 0
        return _Answer(attempt.endpoint, headers, data)
    seconds = headers.get("Retry-After", "")
    seconds = seconds if re.fullmatch("[0-9]+", seconds) else None
    with contextlib.suppress(ValueError, TypeError):  # these mean that a proxy has answered, for example
        raise _error(**json.loads(data), retry_after=seconds)
    detail = f"{attempt.endpoint.url} answered {status}: {data[:200]!r}"
    if status >= 500:
        raise _unanswered(_writes(attempt.method, attempt.target), detail, status)
    if status == 429:
        raise _error("overloaded", True, detail, status=status, retry_after=seconds)
    raise _error("invalid", False, detail, status=status)


def _broken(attempt, sent, cause):
    """Returns the Error of an attempt that has no answer."""
    if not sent:
        return _error("unavailable", True, f"cannot connect to {attempt.endpoint.url}: {cause}")
    return _unanswered(_writes(attempt.method, attempt.target), f"no answer from {attempt.endpoint.url}: {cause!r}")


def _refused(error):
    """Reports whether a renewal has failed for a reason that no retry changes."""
    return not error.retryable and error.status < 500


def _unchanged(key, item):
    """Returns the condition that a key is still as it was read."""
    return {"key": key, "version": item.version} if item else {"key": key, "exists": False}


def _nearest(endpoints: "list[_Endpoint]", failed: object, now: float) -> _Endpoint:
    """Returns one of the nearest endpoints that work, at random."""
    for endpoint in endpoints if len(endpoints) > 1 else ():
        endpoint.measure_soon(now)
    best = min((e.distance or _FAR for e in endpoints if e is not failed and e.aside_until <= now), default=_FAR)
    reach = best + max(best / 2, 0.01)
    return min(endpoints, key=lambda e: (e is failed, max(e.aside_until, now), e.distance > reach, random.random()))


def _error(code, retryable, detail="", outcome="not-applied", status=0, version=0, retry_after=None,
           failed_guard=None, request_id=None, **_):
    """Returns the exception for the fields of a problem document."""
    kinds = {"not_found": NotFound, "conflict": Conflict, "condition_failed": ConditionFailed,
             "fence_lost": FenceLost, "unauthenticated": Denied, "forbidden": Denied}
    kind = OutcomeUnknown if outcome == "unknown" else kinds.get(code, Unavailable if retryable else Error)
    where = f" [request {request_id}]" if request_id and (status >= 500 or status == 429) else ""
    error = kind(f"{code}: {detail}{where}")
    error.request_id = request_id
    error.code, error.retryable, error.outcome, error.status = code, retryable, outcome, status
    error.version, error.retry_after, error.failed_guard = int(version), int(retry_after or 0), failed_guard
    return error


def _unanswered(writes, detail, status=0):
    code, outcome = ("outcome_unknown", "unknown") if writes else ("timeout", "not-applied")
    return _error(code, True, detail, outcome, status)


def _in_doubt(error):
    """Returns the error of a write of which an earlier attempt may have been applied."""
    if error.outcome == "unknown":
        return error
    doubt = _unanswered(True, f"an earlier attempt may have been applied; the last: {error}")
    doubt.request_id, doubt.__cause__ = error.request_id, error
    return doubt


def _closed():
    return _error("closed", False, "the client was closed")


def _writes(method, target):
    return method != "GET" and target != _QUERY


def _not_empty(name, value):
    """Refuses a condition such as 0 or "", which would otherwise count as none."""
    if value is not None and not value:
        raise ValueError(f"{name} is {value!r}: pass a value, or None to write without this condition")
    return value


def _variable(name, given=None):
    return os.environ.get("QUORATE_" + name) or None if given is None else given


def _bearer(token):
    token = token and token.strip()  # files end with a newline
    if token and not re.fullmatch("[!-~]+", token):
        raise ValueError("the token contains invalid characters")  # and must not be shown
    return token and f"Bearer {token}"


def _seconds(duration):
    if isinstance(duration, datetime.timedelta):
        duration = duration.total_seconds()
    if isinstance(duration, numbers.Number) and not isinstance(duration, bool):
        if math.isnan(duration):
            raise ValueError("duration: want a number of seconds, not nan")
        return duration
    if not isinstance(duration, str):
        raise TypeError(f"duration {duration!r}: want seconds, a timedelta, or text such as 90s")
    part = r"([0-9]+(?:\.[0-9]+)?)(ms|us|ns|[wdhms])"
    if not re.fullmatch(f"0|(?:{part})+", duration):
        raise ValueError(f"duration {duration!r}: want a time such as 90s, 1h30m or 30d")
    units = {"w": 604800, "d": 86400, "h": 3600, "m": 60, "s": 1, "ms": 1e-3, "us": 1e-6, "ns": 1e-9}
    return sum(float(number) * units[unit] for number, unit in re.findall(part, duration))


def _clocks():
    return time.monotonic(), time.time()


def _elapsed(since):
    """Returns the time since _clocks. While a machine sleeps, one of its two clocks may stand still."""
    return max(now - then for now, then in zip(_clocks(), since))


def _listed(ops):
    """Returns operations as a list, because an iterator can be read only once."""
    return [{**op} for op in ops or ()]


def _bytes(data, name="key"):
    try:
        return data.encode() if isinstance(data, str) else bytes(memoryview(data))
    except TypeError:
        raise TypeError(f"{name}: want str or bytes, not {type(data).__name__}; "
                        "convert it with str(), or use put_json") from None


def _time(text):
    return text and datetime.datetime.fromisoformat(text.replace("Z", "+00:00"))


def _path(key, **query):
    encoded = base64.urlsafe_b64encode(_bytes(key)).decode().rstrip("=")  # proxies would rewrite a//b, for example
    return _target("/v1/kv/" + encoded, enc="base64url", **query)


def _keyspace(*parts):
    if None in parts or isinstance(parts[0], bytes):  # str would make a name of it
        raise TypeError("want the name of a keyspace as str, and the id of a lease as int")
    return "/v1/keyspaces/" + "/".join(urllib.parse.quote(str(part), safe="") for part in parts)


def _target(path, **query):
    if any(value in ([], ()) for value in query.values()):  # it would select all keys
        raise ValueError("a list of keys or prefixes is empty")
    query = [(name, _text(name, each)) for name, value in query.items() if value is not None
             for each in (value if isinstance(value, (list, tuple)) else [value])]
    return path + "?" + urllib.parse.urlencode(query) if query else path


def _text(name, value):
    if name in _BINARY:
        return _bytes(value, name)
    if name in ("ttl", "max_staleness", "wait", "waited", "default_ttl", "history"):
        value = _seconds(value)
        return f"{math.copysign(math.ceil(abs(value) * 1000), value):.0f}ms"  # 0 has a meaning of its own
    return value if isinstance(value, (str, bytes)) else json.dumps(value)


def _encode(op):
    """Returns the JSON form of an operation, a condition or a range."""
    op = {name: value for name, value in op.items() if value is not None or name not in ("content_type", "cursor")}
    if "json" in op:
        if "value" in op:
            raise TypeError("an operation has a value or json, not both")
        op["value"] = _dumps(op.pop("json"))
        op.setdefault("content_type", "application/json")
    data = {name + "_b64": base64.b64encode(_bytes(op[name], name)).decode() for name in _BINARY if name in op}
    rest = {name: value for name, value in op.items() if name + "_b64" not in data}
    return {**data, **{name: value if isinstance(value, bool) or name == "limit" else _text(name, value)
                       for name, value in rest.items()}}


def _dumps(value):
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"))


def _body(parts):
    return json.dumps({name: list(map(_encode, part)) for name, part in parts.items() if part}).encode()


def _transaction(body, ops):
    return Transaction(body["succeeded"], int(body.get("version", 0)), list(map(_decode, body["results"], ops)))


def _changes(changes, version, waiting):
    result = Changes((changes, version))
    result.waiting = waiting
    return result


def _item(fields):
    return Item(*map(_decode(fields).get, Item._fields))._in_keyspace(fields.get("revision"), fields.get("lease"))


def _page(fields):
    prefixes = [prefix.encode() for prefix in fields["common_prefixes"]]
    prefixes += map(base64.b64decode, fields.get("common_prefixes_b64", ()))
    return Page(list(map(_item, fields["items"])), sorted(prefixes), fields.get("next"))


def _decode(fields, op=None):
    """Returns an item, or the result of an operation, with Python's types."""
    if "code" in fields:
        return _error(**fields)
    types = {"key": str.encode, "key_b64": base64.b64decode, "value_b64": base64.b64decode, "version": int,
             "value": int if op and op["op"] == "add" else str.encode, "expires": _time, "lease": int}
    return {name.replace("_b64", ""): types[name](value) if name in types else value for name, value in fields.items()}
