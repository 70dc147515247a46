"""Tests of quorate.py against running nodes. test/blackbox starts these and runs the tests:

    go test -tags blackbox -run TestPython ./test/blackbox

QUORATE_ENDPOINT lists the nodes, separated by commas. All their keys are deleted.
"""

import contextlib
import datetime
import io
import multiprocessing
import os
import pathlib
import pickle
import re
import socket
import tempfile
import threading
import time
import unittest
import unittest.mock
import urllib.parse
import warnings

import quorate

ENDPOINTS = os.environ["QUORATE_ENDPOINT"].split(",")
ACCESS = {"token": os.environ.get("QUORATE_TOKEN"), "ca_file": os.environ.get("QUORATE_CA_FILE"), "timeout": 60}
KEYS = [b"a", b"a//b", b"a/../b", b"..", b"/", b"\x00\xff %?#&+=", "ü".encode(), b"x" * 4096]


class Test(unittest.TestCase):
    def setUp(self):
        self.db = quorate.Client(ENDPOINTS, **ACCESS)
        self.addCleanup(self.db.close)
        self.db.delete_range(all=True)

    def test_any_bytes(self):
        for key in KEYS:
            version = self.db.put(key, key[::-1], content_type="text/x")
            self.assertEqual(self.db.get(key), (key, key[::-1], version, "text/x", None))
        self.assertEqual([(i.key, i.value) for i in self.db.scan()], [(k, k[::-1]) for k in sorted(KEYS)])
        self.assertTrue(all(self.db.delete(key) for key in KEYS))
        self.assertFalse(self.db.delete("a"))
        self.assertEqual(list(self.db.scan()), [])
        self.db.put("empty", "")
        self.assertEqual(self.db.get("empty").value, b"")
        with self.assertRaises(TypeError):
            self.db.put("number", 5)

    def test_errors_have_the_request_id(self):
        with self.assertRaises(quorate.NotFound) as caught:
            self.db.get("missing")
        self.assertRegex(caught.exception.request_id, "^[0-9a-f]{16}$")

    def test_conditions(self):
        first = self.db.put("k", "1", if_absent=True)
        with self.assertRaises(quorate.ConditionFailed) as caught:
            self.db.put("k", "2", if_absent=True)
        self.assertEqual((caught.exception.version, caught.exception.outcome), (first, "not-applied"))
        second = self.db.put("k", "2", if_match=first)
        self.assertGreater(second, first)
        for write in (lambda: self.db.put("k", "3", if_match=first), lambda: self.db.delete("k", if_match=first)):
            self.assertRaises(quorate.ConditionFailed, write)
        self.assertEqual(self.db.get("k", at=first).value, b"1")
        self.assertTrue(self.db.delete("k", if_match=second))

    def test_empty_conditions(self):
        self.db.put("k", "old")
        for empty in 0, "", b"", False:
            self.assertRaises(ValueError, self.db.put, "k", "new", if_match=empty)
            self.assertRaises(ValueError, self.db.delete, "k", if_match=empty)
            self.assertRaises(ValueError, self.db.touch, "k", 1, if_match=empty)
            self.assertRaises(ValueError, self.db.put, "k", "new", idempotency_key=empty)
            self.assertRaises(ValueError, quorate.Client, ENDPOINTS, fence=empty)
        self.assertRaises(ValueError, self.db.delete_range, start="a", end=[])
        for empty in 0, "", None:
            for write in self.db.txn, self.db.batch:
                self.assertRaisesRegex(quorate.Error, "invalid", write, [{"op": "delete", "key": "k", "if_match": empty}])
        item = self.db.get("k")
        self.assertEqual((item.value, item.expires), (b"old", None))

    def test_fork(self):
        """Children neither use nor end the connections and the lock of their parent."""
        def child(key):
            for _ in range(100):
                assert self.db.get(key).value == key.encode()
            lock.release()
            self.db.close()

        for key in "abcd":
            self.db.put(key, key)
        with self.db.lock("lock", ttl="1h") as lock, warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # of a fork with threads
            children = [multiprocessing.get_context("fork").Process(target=child, args=key) for key in "abcd"]
            for process in children:
                process.start()
            for process in children:
                process.join()
            self.assertEqual([process.exitcode for process in children], [0] * 4)
            lock.put("a", "still held")

    def test_generators(self):
        self.db.put("b", "taken")
        results = self.db.batch({"op": "put", "key": key, "value": "1", "if_absent": True} for key in "ab")
        self.assertEqual([type(result) for result in results], [dict, quorate.ConditionFailed])
        done = self.db.txn(iter(()), if_=iter([{"key": "a", "exists": False}]), else_=({"op": "get", "key": k} for k in "ab"))
        self.assertEqual([result["value"] for result in done.results], [b"1", b"taken"])

        def copy(get):
            value = get("a").value
            if value == b"1":
                self.db.put("a", "2")  # another client, between the read and the write
            yield {"op": "put", "key": "copy", "value": value}

        self.assertEqual(len(self.db.transact(copy).results), 1)
        self.assertEqual(self.db.get("copy").value, b"2")

    def test_token_is_not_shown(self):
        with quorate.Client(ENDPOINTS, **{**ACCESS, "token": (ACCESS["token"] or "") + "\r\n"}) as db:
            db.put("k", "v")
        for token in "qrt_secret\nmore", "qrt_secret\u2026":
            with self.assertRaises(ValueError) as caught:
                quorate.Client(ENDPOINTS, token=token)
            self.assertNotIn("secret", repr(caught.exception))

    def test_environment(self):
        with quorate.Client(" , ".join(ENDPOINTS), **ACCESS) as db:
            db.put("k", "v")
        with tempfile.NamedTemporaryFile("w") as file:
            print(ACCESS["token"] or "", file=file, flush=True)
            variables = {"QUORATE_TOKEN": "", "QUORATE_TOKEN_FILE": file.name, "QUORATE_TIMEOUT": "1m", "QUORATE_FENCE": 'lock="1"'}
            with unittest.mock.patch.dict(os.environ, variables), quorate.Client() as db:
                self.assertEqual(db.get("k").value, b"v")
                self.assertRaises(quorate.FenceLost, db.put, "k", "w")
                with quorate.Client(ENDPOINTS, **ACCESS) as other:  # might be another cluster
                    other.put("k", "w")
        with unittest.mock.patch.dict(os.environ, QUORATE_FENCE=""):
            self.assertRaises(ValueError, quorate.Client)

    def test_durations(self):
        for ttl, hours in (datetime.timedelta(days=1), 24), ("1h", 1), ("1w2d1.5h30m", 218), (7200.0, 2):
            self.db.put("k", "v", ttl=ttl)
            self.db.batch([{"op": "put", "key": "op", "value": "v", "ttl": ttl}])
            for key in "k", "op":
                left = self.db.get(key).expires - datetime.datetime.now(datetime.timezone.utc)
                self.assertEqual(round(left.total_seconds() / 3600), hours)
        self.assertRaises(quorate.NotFound, self.db.get, "missing", wait="100ms")
        for wrong in "", "1", "1x", "h", "-1h", "1h\n":
            self.assertRaises(ValueError, self.db.put, "k", "v", ttl=wrong)

    def test_lock(self):
        key = b'jobs/"night", \xff%'
        with self.db.lock(key, ttl="1h", value="me") as first:
            first.put("out", "1")
            self.assertEqual((first.held, self.db.get(key).value), (True, b"me"))
            self.assertRaises(quorate.ConditionFailed, self.db.lock, key)
            self.assertRaises(quorate.ConditionFailed, self.db.lock, key, wait=0.1)
            timer = threading.Timer(0.3, first.release)
            timer.start()
            second = self.db.lock(key, ttl="1h", wait="1h")
            timer.join()
        self.assertGreater(second.version, first.version)
        self.assertRaises(quorate.FenceLost, first.put, "out", "late")
        self.assertFalse(first.held)
        with self.assertRaises(KeyError), second:
            inner = second.lock("inner", ttl="1h")
            self.db.delete(key)
            self.assertRaises(quorate.FenceLost, inner.put, "out", "late")
            self.assertRaises(quorate.FenceLost, inner.release)
            raise KeyError("not hidden by the loss of the lock")
        self.assertEqual(self.db.get("out").value, b"1")

    def test_lock_is_renewed_until_it_is_lost(self):
        with self.assertRaisesRegex(quorate.FenceLost, "before it was released"), self.db.lock("lock", ttl=6) as lock:
            expires = self.db.get("lock").expires
            while self.db.get("lock").expires == expires:
                time.sleep(0.05)
            self.db.put("lock", "another holder")
            self.assertTrue(lock.lost.wait(60))
        self.assertEqual(self.db.get("lock").value, b"another holder")

    def test_query(self):
        for key in b"a", b"z\xff/1", b"z\xff/2", b"z\xff/3":
            self.db.put(key, key)
        first = {"prefix": b"z\xff", "limit": 2}
        (found, missing), (page, folded) = self.db.query(["a", "b"], [first, {"prefix": "z", "delimiter": "/"}])
        self.assertEqual((found.value, found.version, missing), (b"a", self.db.get("a").version, None))
        self.assertEqual([item.value for item in page.items], [b"z\xff/1", b"z\xff/2"])
        self.assertEqual(folded, ([], [b"z\xff/"], None))
        rest, = self.db.query(ranges=[{**first, "cursor": page.next}]).ranges
        self.assertEqual(([item.key for item in rest.items], rest.next), ([b"z\xff/3"], None))
        self.db.put("a", "new")
        self.assertEqual(self.db.query(["a"], at=found.version).gets[0].value, b"a")
        self.assertRaises(TypeError, self.db.query, "abc")

    def test_failed_guard(self):
        with self.assertRaises(quorate.ConditionFailed) as caught:
            self.db.txn([{"op": "delete", "key": "k"}], if_=[{"key": "k", "exists": False}, {"key": "k", "at_least": 1}])
        self.assertEqual(pickle.loads(pickle.dumps(caught.exception)).failed_guard, 1)

    def test_watch_initial(self):
        for key in "a/1", "m/1", "z/1":
            self.db.put(key, b"\xff")
        watch = self.db.watch(prefix=["a/", "z/"], initial=True)
        self.assertEqual([(c["key"], c["value"]) for c in next(watch)[0]], [(b"a/1", b"\xff"), (b"z/1", b"\xff")])
        self.db.delete("z/1")
        changes = next(changes for changes, _ in watch if changes)
        self.assertEqual([(c["type"], c["key"]) for c in changes], [("delete", b"z/1")])
        self.assertEqual(next(self.db.watch(prefix="none/", initial=True))[0], [])

    def test_expiry(self):
        self.db.put("k", "v", ttl=3600)
        left = self.db.get("k").expires - datetime.datetime.now(datetime.timezone.utc)
        self.assertLess(abs(left.total_seconds() - 3600), 1800)
        self.db.put("k", "v")
        self.assertIsNone(self.db.get("k").expires)
        self.db.touch("k", 3600, if_match=self.db.get("k").version)
        self.assertIsNotNone(self.db.get("k").expires)
        self.db.touch("k", 0)
        self.assertIsNone(self.db.get("k").expires)
        self.db.put("k", "v", ttl=0.1)
        with self.assertRaises(quorate.NotFound):
            while True:
                self.db.get("k")

    def test_keep_expiry(self):
        self.db.add("n", ttl="1h", keep_expiry=True)
        expires = self.db.get("n").expires
        self.assertIsNotNone(expires)
        self.db.add("n", ttl="2h", keep_expiry=True)
        self.db.put("n", "5", keep_expiry=True)
        self.db.txn([{"op": "add", "key": "n", "delta": 1, "ttl": "2h", "keep_expiry": True}])
        item = self.db.get("n")
        self.assertEqual((item.value, item.expires), (b"6", expires))

    def test_watch_of_another_cluster(self):
        _, since = next(self.db.watch())
        self.db.put("k", "v")
        next(self.db.watch(since, cluster=self.db.cluster))
        with self.assertRaisesRegex(quorate.Error, "cursor_expired"):
            next(self.db.watch(since, cluster="1" * len(self.db.cluster)))

    def test_fence(self):
        lock = self.db.put("lock", "me")
        holder = quorate.Client(ENDPOINTS, **ACCESS, fence=f'lock="{lock}"')
        self.addCleanup(holder.close)
        holder.put("k", "v")
        self.db.delete("lock")
        self.assertRaises(quorate.FenceLost, holder.put, "k", "late")
        self.assertEqual(holder.get("k").value, b"v")

    def test_wait(self):
        def later(change):
            timer = threading.Timer(0.3, change)
            timer.start()
            self.addCleanup(timer.join)

        self.assertRaises(quorate.NotFound, self.db.get, "k", wait=0.1)
        later(lambda: self.db.put("k", "v"))
        self.assertEqual(self.db.get("k", wait=60).value, b"v")
        self.assertRaises(quorate.ConditionFailed, self.db.put, "k", "w", if_absent=True, wait=0.1)
        later(lambda: self.db.delete("k"))
        self.assertGreater(self.db.put("k", "w", if_absent=True, wait=60), 0)

    def test_watch(self):
        watch = self.db.watch(prefix="w/")
        changes, since = next(watch)
        self.assertEqual(changes, [])
        versions = [self.db.put("w/a", b"\xff"), self.db.put("w/a", "2"), self.db.put("w/b", "3")]
        self.db.put("x", "not watched")
        self.db.delete("w/a")
        for resumed in (watch, self.db.watch(since, prefix="w/")):
            seen = []
            while len(seen) < 4:
                seen += next(resumed)[0]
            self.assertEqual([(c["type"], c["key"], c.get("value")) for c in seen],
                             [("put", b"w/a", b"\xff"), ("put", b"w/a", b"2"), ("put", b"w/b", b"3"), ("delete", b"w/a", None)])
            self.assertEqual([c["version"] for c in seen[:3]], versions)

    def test_counter(self):
        self.assertEqual([self.db.add("n"), self.db.add("n", 10), self.db.add("n", -12), self.db.add("n", 0)], [1, 11, -1, -1])
        self.assertEqual([self.db.add("n", 5, idempotency_key="once") for _ in range(3)], [4, 4, 4])
        self.db.put("text", "x")
        self.assertRaises(quorate.Conflict, self.db.add, "text")

    def test_scan(self):
        keys = [b"%s/%04d" % (prefix, i) for prefix in (b"a", b"z") for i in range(1100)]  # in two shards
        for i in range(0, len(keys), 1000):
            self.db.batch([{"op": "put", "key": key, "value": key} for key in keys[i:i + 1000]])

        def scan(**query):
            return [item.key for item in self.db.scan(**query)]

        self.assertEqual(scan(), keys)
        self.assertEqual(scan(page=300, reverse=True), keys[::-1])
        self.assertEqual(scan(prefix="z/", limit=1001), keys[1100:2101])
        self.assertEqual(scan(start="a/1098", end=b"z/0002", consistency="stale", min_version=self.db.get(keys[-1]).version),
                         keys[1098:1102])
        self.assertEqual({item.value for item in self.db.scan(keys_only=True)}, {None})
        self.assertEqual(self.db.delete_range(prefix="a/"), 1100)
        self.assertEqual(scan(), keys[1100:])

    def test_transaction(self):
        self.db.put(b"k\xff", b"\xfe")
        take = {"if_": [{"key": b"k\xff", "value": b"\xfe"}, {"key": "k2", "exists": False}],
                "then": [{"op": "get", "key": b"k\xff"}, {"op": "add", "key": "k2", "delta": 7, "ttl": 3600}]}
        done = self.db.txn(**take)
        self.assertEqual((done.succeeded, done.results[0]["value"], done.results[1]["value"]), (True, b"\xfe", 7))
        self.assertEqual(self.db.get("k2").version, done.version)
        self.assertRaises(quorate.ConditionFailed, self.db.txn, **take)
        self.db.txn(if_=[{"key": "k2", "at_least": 7}, {"key": "k2", "at_most": 7}], then=[{"op": "get", "key": "k2"}])
        done = self.db.txn(**take, else_=[{"op": "get", "key": "k3"}])
        self.assertEqual((done.succeeded, done.results[0]["found"]), (False, False))

    def test_transact(self):
        """Moves money between accounts from several threads: the sum stays, and no account is overdrawn."""
        for account in "ab":
            self.db.put(account, "20")

        def move(get):
            a, b = int(get("a").value), int(get("b").value)
            if a + b != 40:
                raise AssertionError("a mixture of old and new values")  # transact checks, and calls again
            return a and [{"op": "put", "key": "a", "value": str(a - 1)}, {"op": "put", "key": "b", "value": str(b + 1)}]

        threads = [threading.Thread(target=lambda: [self.db.transact(move) for _ in range(5)]) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual((self.db.get("a").value, self.db.get("b").value), (b"0", b"40"))
        self.assertTrue(self.db.transact(move).succeeded)  # there is nothing left to move
        self.db.transact(lambda get: get("c") is None and [{"op": "put", "key": "c", "value": "1"}])
        self.assertEqual(self.db.get("c").value, b"1")
        with self.assertRaises(ZeroDivisionError):
            self.db.transact(lambda get: 1 // 0)

    def test_batch(self):
        results = self.db.batch([{"op": "put", "key": "k", "value": "v", "if_absent": True}] * 2 + [{"op": "delete", "key": "k"}])
        self.assertEqual((results[0]["created"], results[2]["deleted"]), (True, 1))
        self.assertIsInstance(results[1], quorate.ConditionFailed)
        self.assertEqual(results[1].version, results[0]["version"])

    def test_errors(self):
        with self.assertRaises(quorate.Error) as caught:
            self.db.put("k", bytes(5 << 20))
        copy = pickle.loads(pickle.dumps(caught.exception))  # as multiprocessing does
        self.assertEqual((copy.code, copy.status, copy.outcome), ("too_large", 413, "not-applied"))
        self.assertRaises(ValueError, quorate.Client, "ftp://x")
        if ACCESS["token"]:
            self.assertRaises(quorate.Denied, quorate.Client(ENDPOINTS, **{**ACCESS, "token": "wrong"}).get, "k")

    @unittest.skipIf("https:" in ENDPOINTS[0], "the proxy of this test needs plain HTTP")
    def test_lost_answers(self):
        """A proxy passes requests on and drops the answers: what was applied is not applied again."""
        for node in map(urllib.parse.urlsplit, ENDPOINTS):  # another test has killed one
            with contextlib.suppress(OSError), socket.create_connection((node.hostname, node.port)):
                break

        def drop_answers():
            with contextlib.suppress(OSError):
                while True:
                    conn, _ = listener.accept()
                    with conn, socket.create_connection((node.hostname, node.port)) as upstream:
                        upstream.sendall(conn.recv(65536))
                        upstream.recv(65536)

        with socket.create_server(("127.0.0.1", 0)) as listener:
            threading.Thread(target=drop_answers, daemon=True).start()
            proxy = f"http://127.0.0.1:{listener.getsockname()[1]}"
            lossy = quorate.Client(proxy, timeout=1)
            self.assertRaises(quorate.OutcomeUnknown, lossy.add, "n")
            self.assertRaises(quorate.Unavailable, lossy.get, "n")
            self.assertEqual(self.db.get("n").value, b"1")
            for _ in range(10):  # each client begins with another endpoint
                with contextlib.closing(quorate.Client([proxy] + ENDPOINTS, **ACCESS)) as db:
                    db.add("n")
                    db.add("n")
            self.assertEqual(self.db.get("n").value, b"21")
            listener.shutdown(socket.SHUT_RDWR)
        self.assertRaises(quorate.Unavailable, lossy.add, "n")  # cannot connect, so it is certainly not applied

    def test_threads(self):
        def count():
            for _ in range(50):
                self.db.add("n")

        threads = [threading.Thread(target=count) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(self.db.get("n").value, b"400")

    @unittest.skipUnless("QUORATE_FAILOVER" in os.environ, "no node will be killed")
    def test_failover(self):
        """Counts until 100 additions after the key "killed" exists: each must be applied exactly once."""
        counted = after = 0
        while after < 100:
            counted += 1
            self.assertEqual(self.db.add("count"), counted)
            with contextlib.suppress(quorate.NotFound):
                after += bool(self.db.get("killed"))

    def test_documentation(self):
        """Runs the examples of the documentation and compares what they print with their comments."""
        page = pathlib.Path(__file__).parents[2].joinpath("docs", "python-client.md").read_text("utf-8")
        names, examples = {"db": self.db}, re.findall(r"```python\n(.*?)```", page, re.DOTALL)
        self.assertGreater(len(examples), 3)
        for code in examples:
            if "Client(" in code:
                continue  # names machines that do not exist
            printed = io.StringIO()
            with contextlib.redirect_stdout(printed):
                exec(code, names)
            self.assertEqual(printed.getvalue().splitlines(), re.findall(r"print\(.*\)  # (.*)", code))


if __name__ == "__main__":
    unittest.main()
