"""A client for Quorate, a replicated key-value database. It needs Python 3.8 and nothing else.

    from quorate import Client

    db = Client(["http://127.0.0.1:7001", "http://127.0.0.1:7002"])
    db.put("greeting", "hello")
    print(db.get("greeting").value)  # b'hello'

Keys and values are bytes; arguments may also be str. Durations are seconds, a timedelta, or text such as "1h".
Threads may share a client, and so may processes after a fork.
"""

import base64
import collections
import contextlib
import datetime
import functools
import http.client
import json
import math
import os
import random
import re
import selectors
import ssl
import threading
import time
import urllib.parse
import uuid

__version__ = "0.1.0"

Transaction = collections.namedtuple("Transaction", "succeeded version results")
Query = collections.namedtuple("Query", "gets ranges")
Page = collections.namedtuple("Page", "items common_prefixes next")

_FAR = 3.0  # seconds: the round trip to a node that has not answered
_QUERY = "/v1/query"
_KEYSPACE = re.compile("/v1/keyspaces/[^/]*")
_JSON = {"Content-Type": "application/json"}


class Item(collections.namedtuple("Item", "key value version content_type expires")):
    """A key as it was read. What it has in a keyspace is not part of the tuple, and is None elsewhere."""

    revision = property(lambda self: vars(self).get("_revision"))
    lease = property(lambda self: vars(self).get("_lease"))

    def _in_keyspace(self, revision, lease):
        if revision:
            self._revision, self._lease = int(revision), lease and int(lease)
        return self


class Error(Exception):
    """A call failed. The subclasses are for failures that programs handle."""

    code = ""  # the reason, as in the HTTP API
    outcome = ""  # "not-applied", or of a write also "unknown"
    retryable = False  # the same call may succeed later
    status = retry_after = 0  # of HTTP; 0 if no answer came
    version = 0  # ConditionFailed: the key's current version; 0 if it does not exist
    failed_guard = None  # ConditionFailed of a transaction: the index of the false condition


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


class Client:
    """A client of a cluster, by the addresses of some of its nodes; each serves any request.
    ca_file is the output of 'quorate cert'. timeout bounds a call with its retries; a write that is sent
    again is applied once. With fence, from QUORATE_FENCE, writes need the lock of 'quorate lock'.
    Without endpoints, the QUORATE_* variables of the command line supply every argument that is None.
    """

    cluster = None  # the id of the cluster that last answered a watch

    def __init__(self, endpoints=None, *, token=None, ca_file=None, timeout=None, fence=None, cert_file=None,
                 key_file=None):
        if endpoints is None:  # not otherwise: the token and the fence belong to the cluster of QUORATE_ENDPOINT
            endpoints = _variable("ENDPOINT") or "http://127.0.0.1:7001"
            if token is None and _variable("TOKEN_FILE"):
                with open(_variable("TOKEN_FILE"), encoding="utf-8-sig", errors="replace") as file:
                    token = file.read()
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
        self._headers = {"User-Agent": "quorate-python", "Authorization": _bearer(token)}
        self._fence = _not_empty("fence", fence and fence.strip())
        self._timeout = 10 if timeout is None else _seconds(timeout)

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()

    def close(self):
        """Closes the idle connections."""
        for endpoint in self._endpoints:
            with contextlib.suppress(IndexError):  # none is left
                while True:
                    endpoint.idle.pop()[0].close()

    def get(self, key, *, wait=None, **options):
        """Returns an Item, or raises NotFound. Options: consistency="stale", max_staleness, min_version, at.
        wait is how long to wait for the key to exist, at most 60 seconds."""
        h, value = self._call("GET", _path(key, wait=wait, **options), wait=wait)
        item = Item(_bytes(key), value, int(h["Quorate-Version"]), h["Content-Type"], _time(h["Quorate-Expires"]))
        return item._in_keyspace(h["Quorate-Revision"], h["Quorate-Lease"])

    def put(self, key, value, *, ttl=None, if_match=None, if_absent=False, wait=None, content_type=None,
            idempotency_key=None, keep_expiry=False, lease=None):
        """Writes a key, only at the version if_match or if it does not exist (if_absent). With if_absent, wait is
        how long to wait until the key is deleted or expires, at most 60 seconds. Returns its new version.
        With keep_expiry, a key that exists keeps its expiry, and ttl counts only for a new one.
        In a keyspace, lease is the id of a lease with which the key ends."""
        headers = {"Content-Type": content_type, "If-Match": if_match, "If-None-Match": if_absent and "*"}
        target = _path(key, ttl=ttl, wait=wait, keep_expiry=keep_expiry or None, lease=lease)
        answer, _ = self._call("PUT", target, _bytes(value), headers, idempotency_key, wait)
        return int(answer["Quorate-Version"])

    def delete(self, key, *, if_match=None, idempotency_key=None):
        """Deletes a key and reports whether it existed."""
        answer, _ = self._call("DELETE", _path(key), None, {"If-Match": if_match}, idempotency_key)
        return answer["Quorate-Deleted"] == "1"

    def delete_range(self, **query):
        """Deletes by prefix, by start and end, or all=True. Returns the number. atomic=True: up to 1,000, or none."""
        return json.loads(self._call("DELETE", _target("/v1/kv", **query))[1])["deleted"]

    def add(self, key, delta=1, *, ttl=None, idempotency_key=None, keep_expiry=False):
        """Adds to a counter and returns its new value. A missing key counts as 0. keep_expiry is as for put."""
        target = _path(key, op="add", delta=delta, ttl=ttl, keep_expiry=keep_expiry or None)
        _, body = self._call("POST", target, key=idempotency_key)
        return int(json.loads(body)["value"])

    def touch(self, key, ttl, *, if_match=None, idempotency_key=None):
        """Lets a key expire after ttl seconds, or never if that is 0. Its value and version stay."""
        self._call("POST", _path(key, op="touch", ttl=ttl), None, {"If-Match": if_match}, idempotency_key)

    def scan(self, *, limit=None, page=1000, **query):
        """Iterates over the Items with a prefix, or from start to before end. Also takes reverse, keys_only
        and the options of get. Pages are fetched as needed; together they are not one snapshot."""
        left, body = float("inf") if limit is None else limit, {"next": None}
        while "next" in body and left > 0:
            target = _target("/v1/kv", **query, limit=min(page, left), cursor=body["next"])
            body = json.loads(self._call("GET", target)[1])
            left -= len(body["items"])
            yield from map(_item, body["items"])

    def query(self, gets=(), ranges=(), **options):
        """Reads keys and ranges as one consistent state, with the options of get. A range is a dict such as
        {"prefix": "user/", "limit": 10}. Returns a Query with an Item or None for each key, and a Page for each
        range. A Page whose next is not None has more items: pass next as the range's "cursor"."""
        if isinstance(gets, (str, bytes)):
            raise TypeError("gets: want a list of keys")
        request = {name: _text(name, value) for name, value in options.items() if value is not None}
        request.update(gets=[_encode({"key": key}) for key in gets], ranges=list(map(_encode, ranges)))
        body = json.loads(self._call("POST", _QUERY, json.dumps(request).encode(), _JSON)[1])
        return Query([_item(got) if got["found"] else None for got in body["gets"]], list(map(_page, body["ranges"])))

    def watch(self, since=None, *, initial=False, cluster=None, **query):
        """Iterates without an end over the changes of a range, each once: (changes, version). A change is a dict with
        type ("put" or "delete"), key, value and version. Answers may be empty. To continue later, pass the latest
        version as since, and Client.cluster as cluster. key and prefix may be lists.

        With initial, the first answer has a put for every key of the range. If the watch falls too far behind, a later
        answer has them again, after a delete for each key that is gone; so the changes always keep a copy right."""
        if initial and since is not None:
            raise ValueError("initial begins with the present state, so it does not go with since")
        keys = set()  # with initial: those that the caller has
        while True:
            if initial and since is None:
                headers, body = self._call("GET", _target("/v1/watch", initial=True, **query), read=_read_state)
                gone = keys.difference(_decode(event)["key"] for event in body["events"])
            else:
                wait, gone = 10 if since else 1, ()  # the first answer says from where on
                target = _target("/v1/watch", since=since, wait=wait, **query)
                try:
                    headers, data = self._call("GET", target, None, {"Quorate-Cluster": since and cluster}, wait=wait)
                except Error as e:
                    if not initial or e.code != "cursor_expired":
                        raise
                    since = None
                    continue
                body = json.loads(data)
            since = int(body["version"])
            self.cluster = cluster = headers["Quorate-Cluster"] or cluster
            changes = [{"type": "delete", "key": key, "version": since, "initial": True} for key in sorted(gone)]
            changes += map(_decode, body["events"])
            for change in changes if initial else ():
                (keys.discard if change["type"] == "delete" else keys.add)(change["key"])
            yield changes, since

    def lock(self, key, *, ttl=15, wait=0, value=b""):
        """Acquires a lock and returns it as a Lock, which is renewed until it is released. Others wait for ttl if this
        process dies, and can read value from the key. Raises ConditionFailed if another client holds the lock for
        longer than wait."""
        ttl, wait, began = _seconds(ttl), _seconds(wait), time.monotonic()
        while True:
            sent, waited = _clocks(), time.monotonic() - began
            turn = min(wait - waited, 30) if wait > waited else None  # waited keeps the place in line
            try:
                target = _path(key, ttl=ttl, wait=turn, waited=turn and waited)
                answer, _ = self._call("PUT", target, _bytes(value), {"If-None-Match": "*"}, wait=turn)
                version = int(answer["Quorate-Version"])
                if _elapsed(sent) > ttl / 3:  # the lock began at some time since; renew it to know when it ends
                    sent, target = _clocks(), _path(key, op="touch", ttl=ttl)
                    self._call("POST", target, None, {"If-Match": version}, timeout=ttl)
                return Lock(self, key, version, ttl, sent)
            except ConditionFailed:
                if time.monotonic() - began >= wait:
                    raise

    def txn(self, then, *, if_=(), else_=(), idempotency_key=None):
        """Applies all operations of then if all conditions of if_ hold, otherwise those of else_.
        Returns a Transaction. Without else_, a false condition raises ConditionFailed."""
        if_, then, else_ = _listed(if_), _listed(then), _listed(else_)
        body = self._post("/v1/txn", {"if": if_, "then": then, "else": else_}, idempotency_key)
        results = map(_decode, body["results"], then if body["succeeded"] else else_)
        return Transaction(body["succeeded"], int(body.get("version", 0)), list(results))

    def transact(self, decide):
        """Calls decide(get), which reads keys and returns operations as for txn, and applies these if nothing
        that was read has changed. Otherwise it calls decide again. get returns an Item, or None."""
        deadline = time.monotonic() + self._timeout
        while time.monotonic() < deadline:
            with contextlib.suppress(ConditionFailed):
                return self._attempt(decide)
            time.sleep(random.uniform(0, 0.1))
        return self._attempt(decide)

    def _attempt(self, decide):
        facts = []

        @functools.lru_cache(None)  # a key that is read again is the same
        def get(key):
            item = None
            with contextlib.suppress(NotFound):
                item = self.get(key)
            facts.append({"key": key, "version": item.version} if item else {"key": key, "exists": False})
            return item

        try:
            then = _listed(decide(get))  # a generator reads only now, and its reads are conditions too
        except Exception:
            if len(facts) > 1:  # of different moments, perhaps
                self.txn((), if_=facts)
            raise
        return self.txn(then, if_=facts)

    def batch(self, ops, *, idempotency_key=None):
        """Applies independent operations, written as for txn, and returns the result of each. The
        result of a failed operation is an Error, which is not raised."""
        ops = _listed(ops)
        return list(map(_decode, self._post("/v1/batch", {"ops": ops}, idempotency_key)["results"], ops))

    def keyspaces(self):
        """Returns the keyspaces, as dicts with the fields of the HTTP API."""
        return json.loads(self._call("GET", "/v1/keyspaces")[1])["keyspaces"]

    def keyspace(self, name):
        """Returns one keyspace with its usage, or raises NotFound."""
        return json.loads(self._call("GET", _keyspace(name))[1])

    def set_keyspace(self, name, *, prefix=None, quota_bytes=None, default_ttl=None, history=None):
        """Creates a keyspace, or changes the given settings. Returns it."""
        order = {"prefix": prefix, "default_ttl": default_ttl, "history": history}
        order = _encode({field: value for field, value in order.items() if value is not None})
        if quota_bytes is not None:
            order["quota_bytes"] = quota_bytes
        return json.loads(self._call("PUT", _keyspace(name), json.dumps(order).encode(), _JSON, wait=45)[1])

    def drop_keyspace(self, name):
        """Begins to delete a keyspace with all its keys."""
        self._call("DELETE", _keyspace(name))

    def lease(self, keyspace, ttl):
        """Grants a lease and returns it as a Lease, which is renewed until it is closed."""
        sent = _clocks()
        return Lease(self, keyspace, self.grant_lease(keyspace, ttl), _seconds(ttl), sent)

    def grant_lease(self, keyspace, ttl):
        """Creates a lease that expires after ttl, at least 2 seconds, unless it is renewed. Returns its id."""
        return int(json.loads(self._call("POST", _target(_keyspace(keyspace, "leases"), ttl=ttl))[1])["id"])

    def renew_lease(self, keyspace, lease):
        """Begins the TTL of a lease again, or raises NotFound."""
        self._call("POST", _keyspace(keyspace, "leases", lease, "renew"))

    def revoke_lease(self, keyspace, lease):
        """Deletes a lease and its keys, or raises NotFound. Returns the number of keys."""
        return json.loads(self._call("DELETE", _keyspace(keyspace, "leases", lease))[1])["deleted"]

    def leases(self, keyspace):
        """Iterates over the leases of a keyspace, as dicts with id, ttl in seconds, expires and the number of keys."""
        body = {"next": None}
        while "next" in body:
            body = json.loads(self._call("GET", _target(_keyspace(keyspace, "leases"), after=body["next"]))[1])
            for lease in body["leases"]:
                lease.update(id=int(lease["id"]), ttl=_seconds(lease["ttl"]), expires=_time(lease["expires"]))
                yield lease

    def _post(self, target, parts, key):
        body = json.dumps({name: list(map(_encode, part)) for name, part in parts.items() if part})
        return json.loads(self._call("POST", target, body.encode(), _JSON, key)[1])

    def _call(self, method, target, body=None, headers=None, key=None, wait=None, timeout=math.inf, read=None):
        """Sends a request, again if necessary, until it succeeds or has a final error. wait is not counted."""
        headers, writes = {**self._headers, **(headers or {})}, _writes(method, target)
        _not_empty("if_match", headers.get("If-Match"))
        if writes and not _KEYSPACE.fullmatch(target):  # changes of the cluster take neither
            headers["Idempotency-Key"] = _not_empty("idempotency_key", key) or uuid.uuid4().hex
            headers["Quorate-Fence"] = self._fence
        headers = {name: f'"{value}"' if name == "If-Match" else value for name, value in headers.items() if value}
        now, endpoint, pause, unknown = time.monotonic(), None, 0.025, False
        timeout, wait = min(timeout, self._timeout), _seconds(wait or 0)
        deadline = now + timeout
        while True:
            endpoint = _nearest(self._endpoints, endpoint, now)
            left = min(deadline - now, timeout * 0.4, 60)  # a node that has vanished must not use up the whole time
            headers["Quorate-Timeout"] = f"{max(int((left - min(left / 10, 0.2)) * 1000), 1)}ms"
            try:
                return endpoint.send(method, target, body, headers, left + wait, read)
            except Error as e:
                error, began, now = e, now, time.monotonic()
            deadline += min(now - began, wait)
            if not error.status or error.code in ("draining", "unavailable", "timeout", "outcome_unknown"):
                endpoint.aside_until = now + min(max((now - began - wait) * 8, 2), 10)  # longer if it cost more time
            unknown = unknown or error.outcome == "unknown"
            if error.code == "overloaded" or len(self._endpoints) == 1:
                pause = max(pause, error.retry_after)
            if not error.retryable or now + pause > deadline - 0.05:
                if unknown and error.outcome != "unknown" and not isinstance(error, Conflict):
                    raise _unanswered(writes, f"an earlier attempt may have been applied; the last: {error}") from error
                raise error
            time.sleep(pause * random.uniform(0.5, 1))
            now, pause = time.monotonic(), min(pause * 2, 1)


class Lock(Client):
    """A lock that Client.lock has acquired. It is also a client whose writes are applied only as long as the lock is
    held; after that they raise FenceLost. version is the fencing token, and fence is for Client(fence=...) in other
    processes. The threading.Event lost is set when the lock is gone, or could not be renewed in time."""

    def __init__(self, client, key, version, ttl, renewed):
        self._endpoints, self._headers, self._timeout = client._endpoints, client._headers, client._timeout
        self.key, self.version, self.lost = _bytes(key), version, threading.Event()
        own = f'{urllib.parse.quote(self.key)}="{version}"'
        outer = client._fence.decode() if isinstance(client._fence, bytes) else client._fence
        self.fence = self._fence = f"{outer}, {own}" if outer else own
        self._client, self._ttl, self._renewed, self._pid = client, ttl, renewed, os.getpid()
        self._released = threading.Event()
        self._keeper = threading.Thread(target=self._keep, name="quorate-lock", daemon=True)
        self._keeper.start()

    @property
    def held(self):
        """Whether the lock is certainly not released or expired, as far as this process knows."""
        return not self._released.is_set() and not self.lost.is_set() and self._left() > 0

    def release(self):
        """Ends the lock, or leaves it to expire if the cluster cannot be reached. Raises FenceLost if it was lost
        before. Does nothing the second time, or in a forked child."""
        if self._released.is_set() or self._pid != os.getpid():
            return
        held = self.held
        self._released.set()
        self._keeper.join()
        try:
            self._client._call("DELETE", _path(self.key), None, {"If-Match": self.version}, timeout=self._ttl)
        except Error as e:
            if isinstance(e, Conflict) or not held:
                self.lost.set()
                raise _error("fence_lost", False, f"the lock {self.key!r} was lost before it was released") from e

    def close(self):
        """Releases the lock."""
        self.release()

    def __exit__(self, kind, *exception):
        with contextlib.suppress(*[FenceLost] if kind else []):  # do not hide the block's own exception
            self.release()

    def _left(self):
        return self._ttl - _elapsed(self._renewed)

    def _keep(self):
        """Renews after each third of the TTL, counted from when the last successful renewal was sent."""
        pause = self._left() - self._ttl * 2 / 3
        try:
            while not self._released.wait(max(pause, 0)):
                sent, left = _clocks(), self._left()
                if left <= 0:
                    break
                try:
                    self._call("POST", _path(self.key, op="touch", ttl=self._ttl), timeout=left)
                    self._renewed = sent
                    pause = self._left() - self._ttl * 2 / 3
                except FenceLost:
                    break
                except Error:
                    pause = min(self._left(), self._ttl / 10)
        finally:
            if not self._released.is_set():
                self.lost.set()


class Lease:
    """A lease that Client.lease has granted. Pass its id to put. The threading.Event lost is set when the lease is
    gone, or could not be renewed in time."""

    def __init__(self, client, keyspace, lease, ttl, renewed):
        self.id, self.lost = lease, threading.Event()
        self._client, self._keyspace, self._pid, self._closed = client, keyspace, os.getpid(), threading.Event()
        self._keeper = threading.Thread(target=self._keep, args=(ttl, renewed), name="quorate-lease", daemon=True)
        self._keeper.start()

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.close()

    def close(self):
        """Revokes the lease, or leaves it to expire if the cluster cannot be reached. Does nothing the second time,
        or in a forked child."""
        if self._closed.is_set() or self._pid != os.getpid():
            return
        self._closed.set()
        self._keeper.join()
        with contextlib.suppress(NotFound, Unavailable, OutcomeUnknown):
            self._client.revoke_lease(self._keyspace, self.id)

    def _keep(self, ttl, renewed):
        target, pause = _keyspace(self._keyspace, "leases", self.id, "renew"), ttl / 3 - _elapsed(renewed)
        try:
            while not self._closed.wait(max(pause, 0)):
                sent, left = _clocks(), ttl - _elapsed(renewed)
                if left <= 0:
                    break
                try:
                    self._client._call("POST", target, timeout=left)
                    renewed, pause = sent, ttl / 3 - _elapsed(sent)
                except NotFound:
                    break
                except Error:
                    pause = min(ttl - _elapsed(renewed), ttl / 10)
        finally:
            if not self._closed.is_set():
                self.lost.set()


class _Endpoint:
    """A node and the idle connections to it."""
    def __init__(self, url, tls):
        parts = urllib.parse.urlsplit(url if "://" in url else "http://" + url)
        if parts.scheme not in ("http", "https") or not parts.hostname or parts.path.strip("/"):
            raise ValueError(f"endpoint {url!r}: want http(s)://host:port")
        self.url, self.idle, self.aside_until = url, [], 0  # after a failure, others are preferred until then
        self.distance, self.calls, self.measured = 0.0, 0, (0, 0.0)  # the round trip or 0; by which process, until when
        self.age = 0.0  # seconds between the last measurement and the next
        secure, plain = functools.partial(http.client.HTTPSConnection, context=tls), http.client.HTTPConnection
        self.new = functools.partial(secure if parts.scheme == "https" else plain, parts.hostname, parts.port)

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
                conn, pid = self.idle.pop()
                if pid == os.getpid():  # after a fork, the parent and other children have the same socket
                    with selectors.DefaultSelector() as s:
                        s.register(conn.sock, selectors.EVENT_READ)
                        if not s.select(0):  # readable would mean that the node has closed it
                            return conn
                conn.close()  # sends nothing while another process has the socket, not even with TLS
        conn = self.new(timeout=timeout)
        conn.connect()
        return conn

    def send(self, method, target, body, headers, timeout, read=None):
        """Makes one attempt and returns the headers and the body of the answer, or raises an Error.
        For a stream, read(answer) returns the body."""
        writes, deadline = _writes(method, target), time.monotonic() + timeout
        try:
            conn = self.connect(min(timeout, 1))
        except OSError as e:
            raise _error("unavailable", True, f"cannot connect to {self.url}: {e}") from e
        try:
            conn.sock.settimeout(max(deadline - time.monotonic(), 0.001))
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):  # it may have answered before the end
                conn.request(method, target, body, headers)
            answer = conn.getresponse()
            if read and answer.status == 200:
                with contextlib.closing(conn), answer:
                    return answer.headers, read(answer)
            data = answer.read()
        except (OSError, http.client.HTTPException) as e:
            conn.close()
            raise _unanswered(writes, f"no answer from {self.url}: {e!r}") from e
        if conn.sock:  # the node keeps the connection open
            self.idle.append((conn, os.getpid()))
        if answer.status < 300:
            self.aside_until = 0
            return answer.headers, data
        with contextlib.suppress(ValueError, TypeError):  # these mean that a proxy has answered, for example
            raise _error(**json.loads(data), retry_after=answer.headers["Retry-After"])
        if answer.status >= 500:
            raise _unanswered(writes, f"{self.url} answered {answer.status}: {data[:200]!r}", answer.status)
        raise _error("invalid", False, f"{self.url} answered {answer.status}: {data[:200]!r}", status=answer.status)


def _nearest(endpoints: "list[_Endpoint]", failed: object, now: float) -> _Endpoint:
    """Returns one of the nearest endpoints that work, at random."""
    for endpoint in endpoints if len(endpoints) > 1 else ():
        endpoint.measure_soon(now)
    best = min((e.distance or _FAR for e in endpoints if e is not failed and e.aside_until <= now), default=_FAR)
    reach = best + max(best / 2, 0.01)
    return min(endpoints, key=lambda e: (e is failed, max(e.aside_until, now), e.distance > reach, random.random()))


def _error(code, retryable, detail="", outcome="not-applied", status=0, version=0, retry_after=None,
           failed_guard=None, **_):
    """Returns the exception for the fields of a problem document."""
    kinds = {"not_found": NotFound, "conflict": Conflict, "condition_failed": ConditionFailed,
             "fence_lost": FenceLost, "unauthenticated": Denied, "forbidden": Denied}
    kind = OutcomeUnknown if outcome == "unknown" else kinds.get(code, Unavailable if retryable else Error)
    error = kind(f"{code}: {detail}")
    error.code, error.retryable, error.outcome, error.status = code, retryable, outcome, status
    error.version, error.retry_after, error.failed_guard = int(version), int(retry_after or 0), failed_guard
    return error


def _unanswered(writes, detail, status=0):
    code, outcome = ("outcome_unknown", "unknown") if writes else ("timeout", "not-applied")
    return _error(code, True, detail, outcome, status)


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
        return duration.total_seconds()
    if not isinstance(duration, str):
        return duration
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


def _read_state(stream):
    """Reads the state at the beginning of a watch's stream, and returns it in the form of other answers."""
    events = []
    for line in stream:
        if not line.endswith(b"\n"):
            break
        event = json.loads(line)
        if event["type"] == "error":
            raise _error(**event["error"])
        if event["type"] == "synced":
            return {"events": events, "version": event["version"]}
        if event["type"] == "snapshot":
            events = []
        elif event["type"] == "put":
            events.append(event)
    raise http.client.IncompleteRead(b"")


def _bytes(data):
    return data.encode() if isinstance(data, str) else bytes(memoryview(data))


def _time(text):
    return text and datetime.datetime.fromisoformat(text.replace("Z", "+00:00"))


def _path(key, **query):
    encoded = base64.urlsafe_b64encode(_bytes(key)).decode().rstrip("=")  # proxies would rewrite a//b, for example
    return _target("/v1/kv/" + encoded, enc="base64url", **query)


def _keyspace(*parts):
    return "/v1/keyspaces/" + "/".join(urllib.parse.quote(str(part), safe="") for part in parts)


def _target(path, **query):
    if any(value in ([], ()) for value in query.values()):  # it would select all keys
        raise ValueError("a list of keys or prefixes is empty")
    query = [(name, _text(name, each)) for name, value in query.items() if value is not None
             for each in (value if isinstance(value, (list, tuple)) else [value])]
    return path + "?" + urllib.parse.urlencode(query) if query else path


def _text(name, value):
    if name in ("ttl", "max_staleness", "wait", "waited", "default_ttl", "history"):
        value = _seconds(value)
        return f"{math.copysign(math.ceil(abs(value) * 1000), value):.0f}ms"  # 0 has a meaning of its own
    return value if isinstance(value, (str, bytes)) else json.dumps(value)


def _encode(op):
    """Returns the JSON form of an operation, a condition or a range."""
    binary = ("key", "value", "prefix", "start", "end", "delimiter")
    data = {name + "_b64": base64.b64encode(_bytes(op[name])).decode() for name in binary if name in op}
    rest = {name: value for name, value in op.items() if name + "_b64" not in data}
    return {**data, **{name: value if isinstance(value, bool) or name == "limit" else _text(name, value)
                       for name, value in rest.items()}}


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
