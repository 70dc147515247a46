"""Tests of quorate.py against scripted nodes that hang, fail or break off. They need no cluster."""

import contextlib
import http.server
import json
import math
import os
import pathlib
import socket
import tempfile
import threading
import time
import unittest
import unittest.mock

import quorate


class Node(http.server.BaseHTTPRequestHandler):
    def serve(self):
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        if self.path == "/livez":  # the client measures distances
            self.server.probes.append(self)
            with contextlib.suppress(OSError):
                self.server.probe(self)
            return
        if self.headers["Quorate-Expect-Cluster"] not in (None, self.server.cluster):
            return self.refuse(421, "wrong_cluster")
        self.server.requests.append(self)
        with contextlib.suppress(OSError):  # the client has given up
            self.server.script(self)

    do_GET = do_PUT = do_POST = do_DELETE = serve

    def answer(self, *lines, status=200, cluster=None):
        self.send_response(status)
        self.send_header("Quorate-Version", "7")
        self.send_header("Quorate-Cluster", cluster or self.server.cluster)
        self.end_headers()
        self.wfile.write("".join(json.dumps(line) + "\n" for line in lines).encode())

    def refuse(self, status, code):
        self.answer({"code": code, "status": status, "retryable": status >= 500}, status=status)

    def hang(self):
        self.rfile.read(1)  # until the client closes the connection

    def log_message(self, *args):
        pass


def put(key):
    return {"type": "put", "key": key, "value": "v", "version": "3"}


class Scripted(unittest.TestCase):
    def node(self, *steps, cluster="c1", address=("127.0.0.1", 0)):
        """Starts a node that answers with one step after the other, and then repeats the last."""
        server = http.server.ThreadingHTTPServer(address, Node)
        server.requests, server.url = [], f"127.0.0.1:{server.server_port}"
        server.probes, server.probe, server.cluster = [], Node.answer, cluster
        server.script = lambda request: steps[min(len(server.requests), len(steps)) - 1](request)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def named(self, first, second):
        """Starts two nodes, and returns a URL whose name has the addresses in self.addresses."""
        def resolve(host, *args, **options):
            hosts = self.addresses if host == "db.test" else [host]
            return [info for each in hosts for info in real(each, *args, **options)]

        port, real = self.node(first).server_port, socket.getaddrinfo
        try:
            self.node(second, address=("127.0.0.2", port))
        except OSError as e:
            self.skipTest(f"no second loopback address: {e}")
        self.addresses, patch = ["127.0.0.1", "127.0.0.2"], unittest.mock.patch("socket.getaddrinfo", resolve)
        patch.start()
        self.addCleanup(patch.stop)
        return f"db.test:{port}"


class Test(Scripted):
    def test_failed_node_is_avoided(self):
        for failure in Node.hang, lambda request: request.refuse(503, "unavailable"):
            bad, good = self.node(failure), self.node(Node.answer)
            with quorate.Client([bad.url, good.url], timeout=3) as db:
                for endpoint in db._endpoints:
                    endpoint.measured = os.getpid(), math.inf  # both stay equally near
                while not bad.requests:
                    db.put("k", "v")
                for _ in range(30):
                    db.put("k", "v")
            self.assertLess(len(bad.requests), 4)  # 15 if it were not avoided

    def test_nearest_nodes_are_used(self):
        nodes = [self.node(Node.answer) for _ in range(3)]
        with quorate.Client([node.url for node in nodes]) as db:
            for endpoint, distance in zip(db._endpoints, (0.001, 0.004, 0.1)):
                endpoint.distance, endpoint.measured = distance, (os.getpid(), math.inf)
            for _ in range(60):
                db.put("k", "v")
            self.assertEqual([bool(node.requests) for node in nodes], [True, True, False])
            for node in nodes[:2]:
                node.script = lambda request: request.refuse(503, "unavailable")
            db.put("k", "v")
            self.assertEqual(len(nodes[2].requests), 1)

    def test_distance_is_measured_without_the_token(self):
        nodes = [self.node(Node.answer) for _ in range(2)]
        nodes[1].probe = lambda request: (threading.Event().wait(0.05), request.answer())
        with quorate.Client([node.url for node in nodes], token="secret") as db:
            while not all(0 < endpoint.distance < quorate._FAR for endpoint in db._endpoints):
                db.put("k", "v")
            self.assertGreater(db._endpoints[1].distance, 0.04)
        self.assertEqual({probe.headers["Authorization"] for node in nodes for probe in node.probes}, {None})

    def test_long_round_trip_is_confirmed_soon(self):
        node = self.node(Node.answer)
        node.probe = lambda request: (threading.Event().wait(0.02), request.answer())
        with quorate.Client(node.url) as db:
            endpoint = db._endpoints[0]
            endpoint.measure()
            self.assertLess(endpoint.measured[1], time.monotonic() + 1)
            self.assertGreater(endpoint.age, 0)

    def test_renewal_is_repeated_within_the_ttl(self):
        renewed = threading.Event()
        node = self.node(Node.answer, Node.hang, lambda request: (request.answer(), renewed.set()))
        with quorate.Client(node.url, timeout=60) as db, db.lock("k", ttl=4.5) as lock:
            self.assertTrue(renewed.wait(60))
            self.assertTrue(lock.held)
        self.assertLess(int(node.requests[1].headers["Quorate-Timeout"][:-2]), 1500)

    def test_lock_is_lost_without_renewals(self):
        node = self.node(Node.answer, Node.hang)
        with quorate.Client(node.url) as db, self.assertRaises(quorate.FenceLost), db.lock("k", ttl=3) as lock:
            self.assertTrue(lock.lost.wait(60))
            self.assertFalse(lock.held)

    def test_query_is_a_read(self):
        node = self.node(lambda request: None)  # closes the connection
        with quorate.Client(node.url, timeout=1, fence='k="1"') as db:
            self.assertRaises(quorate.Unavailable, db.query, ["k"])
        self.assertFalse({"Idempotency-Key", "Quorate-Fence"} & set(node.requests[0].headers))

    def test_initial_keeps_a_copy_right(self):
        begin, synced = {"type": "snapshot"}, {"type": "synced", "version": "5"}
        node = self.node(
            lambda request: request.answer(begin, put("broken off")),
            lambda request: request.answer(begin, put("a"), put("b"), synced),
            lambda request: request.answer({"events": [put("c")], "version": "6"}),
            lambda request: request.refuse(410, "cursor_expired"),
            lambda request: request.answer(begin, put("b"), put("d"), synced, cluster="c2"))
        with quorate.Client(node.url) as db:
            watch = db.watch(initial=True)
            answers = [[f"{c['type']} {c['key'].decode()}" for c in next(watch)[0]] for _ in range(3)]
        self.assertEqual(answers, [["put a", "put b"], ["put c"], ["delete a", "delete c", "put b", "put d"]])
        self.assertEqual([r.headers["Quorate-Cluster"] for r in node.requests], [None, None, "c1", "c1", None])
        self.assertEqual(db.cluster, "c2")

    def test_watch_without_initial_reports_a_gap(self):
        node = self.node(lambda request: request.refuse(410, "cursor_expired"))
        with quorate.Client(node.url) as db, self.assertRaisesRegex(quorate.Error, "cursor_expired"):
            next(db.watch(5, cluster="old"))
        self.assertEqual(node.requests[0].headers["Quorate-Cluster"], "old")

    def test_name_gets_another_address(self):
        url = self.named(lambda r: r.refuse(503, "unavailable"), lambda r: r.answer(r.headers["Host"]))
        with quorate.Client(url, timeout=60) as db:
            second = self.addresses.pop()
            quorate._run(db._names.refresh(60))
            self.addresses.append(second)
            self.assertEqual(db.get_json("k"), url)

    def test_lock_and_lease_serve_one_block(self):
        with quorate.Client(self.node(lambda request: request.answer({"id": "5", "deleted": 0})).url) as db:
            for held, error in (db.lock("k", ttl="1h"), quorate.FenceLost), (db.lease("app", "1h"), RuntimeError):
                with held:
                    self.assertRaises(RuntimeError, held.__enter__)
                self.assertRaises(error, held.__enter__)

    def test_close_ends_a_wait_and_releases_the_lock(self):
        released = threading.Event()
        node = self.node(lambda request: (db.close(), request.hang()), Node.answer,
                         lambda request: (request.answer(), released.set()))
        db = quorate.Client(node.url, timeout=60)
        self.assertRaisesRegex(quorate.Error, "closed", db.lock, "k", wait="1h")
        self.assertTrue(released.wait(60))
        self.assertEqual(node.requests[2].command, "DELETE")

    def test_retry_waits_only_for_the_rest(self):
        node = self.node(lambda request: request.refuse(503, "unavailable"), Node.answer)
        with quorate.Client(node.url) as db:
            db.get("k", wait=60)
        self.assertLess(quorate._seconds(node.requests[1].path.partition("wait=")[2]), 60)

    def test_doubtful_arguments_send_nothing(self):
        node = self.node(Node.answer)
        with quorate.Client(node.url) as db:
            calls = [
                lambda: db.add("n", None), lambda: db.touch("k", None), lambda: db.put("k", "v", ttl=True),
                lambda: db.put("k", "v", if_absent="false"), lambda: db.lock("k", ttl=0),
                lambda: db.drop_keyspace(None), lambda: db.delete_range(prefix=1), lambda: db.put_json("k", math.nan),
                lambda: db.delete_range(start=None, end="b"), lambda: db.delete_range(start="a", end=""),
                lambda: list(db.scan(limit=-1)), lambda: list(db.scan(delimiter="/")),
            ]
            for call in calls:
                self.assertRaises((TypeError, ValueError), call)
        self.assertEqual(node.requests, [])

    def test_wrong_types_are_named(self):
        with quorate.Client(self.node(Node.answer).url) as db:
            self.assertRaisesRegex(TypeError, "value: want str or bytes, not int", db.put, "n", 5)
            self.assertRaisesRegex(TypeError, "key: want str or bytes, not NoneType", db.get, None)
            self.assertRaisesRegex(TypeError, "value: .* not dict", db.batch, [{"op": "put", "key": "k", "value": {}}])
            self.assertRaisesRegex(TypeError, "duration", db.put, "k", "v", ttl=b"1h")


class TestClusters(Scripted):
    def client(self, *nodes):
        db = quorate.Client([node.url for node in nodes], timeout=60)
        for endpoint in db._endpoints:
            endpoint.measured = os.getpid(), math.inf  # all stay equally near, so all are used
        return db

    def test_two_clusters_are_not_mixed(self):
        first, stray = self.node(Node.answer), self.node(Node.answer, cluster="c2")
        with self.client(first, stray) as db:
            for _ in range(20):  # the survey may miss a slow node, but the client must not use both
                with contextlib.suppress(quorate.Error):
                    db.put("k", "v")
            self.assertFalse(first.requests and stray.requests)
            with self.assertRaisesRegex(quorate.Error, f"different clusters.*{stray.url} is of c2") as caught:
                for _ in range(1000):
                    db.put("k", "v")
            self.assertEqual((caught.exception.code, caught.exception.outcome), ("wrong_cluster", "not-applied"))
            stray.cluster = first.cluster = db._identity.id or "c1"
            db._identity.surveyed -= 1
            db.put("k", "v")

    def test_node_that_founds_another_cluster_is_noticed(self):
        nodes = [self.node(Node.answer) for _ in range(2)]
        with self.client(*nodes) as db:
            while not all(node.requests for node in nodes):
                db.put("k", "v")
            nodes[0].cluster, nodes[0].requests = "c2", []
            with self.assertRaisesRegex(quorate.Error, "different clusters"):
                for _ in range(10000):
                    db.put("k", "v")
        self.assertEqual(nodes[0].requests, [])

    def test_rebuilt_cluster_is_adopted_once(self):
        node = self.node(Node.answer)
        with quorate.Client(node.url, timeout=60) as db:
            db.put("k", "v")
            node.cluster = "c2"
            db.put("k", "v")
            node.cluster = "c1"  # a load balancer over two clusters
            self.assertRaisesRegex(quorate.Error, "different clusters", db.put, "k", "v")

    def test_write_in_doubt_is_not_sent_to_a_rebuilt_cluster(self):
        node = self.node(Node.answer, lambda request: setattr(node, "cluster", "c2"), Node.answer)
        with quorate.Client(node.url, timeout=60) as db:
            db.put("k", "v")
            self.assertRaises(quorate.OutcomeUnknown, db.put, "k", "v")
        self.assertEqual(len(node.requests), 2)


class TestTokenFile(Scripted):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.file = pathlib.Path(directory.name, "token")
        self.file.write_text("old\n")

    def renew_and_refuse(self, request):
        self.file.write_text("new\n")
        request.refuse(401, "unauthenticated")

    def sent(self, node):
        return [request.headers["Authorization"].split()[1] for request in node.requests]

    def test_refused_token_is_read_again(self):
        node = self.node(self.renew_and_refuse, Node.answer, self.renew_and_refuse)
        with quorate.Client(node.url, token_file=self.file, timeout=60) as db:
            db.put("k", "v")
            self.assertRaises(quorate.Denied, db.put, "k", "v")
        self.assertEqual(self.sent(node), ["old", "new", "new"])

    def test_file_is_read_again_and_may_be_missing(self):
        node = self.node(Node.answer)
        with quorate.Client(node.url, token_file=self.file) as db:
            for change in lambda: self.file.write_text(""), self.file.unlink, lambda: self.file.write_text("new"):
                change()
                db._token.read_at, db._token.found = -math.inf, quorate._clocks()
                db.put("k", "v")
        self.assertEqual(self.sent(node), ["old", "old", "new"])

    def test_token_is_dropped_when_its_file_stays_away(self):
        node = self.node(Node.answer)
        with quorate.Client(node.url, token_file=self.file) as db:
            self.file.unlink()
            db._token.read_at, db._token.found = -math.inf, (0, 0)
            db.put("k", "v")
        self.assertIsNone(node.requests[0].headers["Authorization"])

    def test_write_in_doubt_keeps_its_token(self):
        """Idempotency keys belong to a token, so another token would write a second time."""
        node = self.node(lambda request: None, self.renew_and_refuse, Node.answer)
        with quorate.Client(node.url, token_file=self.file, timeout=60) as db:
            self.assertRaises(quorate.OutcomeUnknown, db.put, "k", "v")
            db.put("k", "v")
        self.assertEqual(self.sent(node), ["old", "old", "new"])

    def test_refused_renewal_is_reported_at_once(self):
        node = self.node(lambda request: request.refuse(401, "unauthenticated"))
        with quorate.Client(node.url) as db:
            lock = quorate.Lock(db, "k", 7, 3600, tuple(clock - 1800 for clock in quorate._clocks()))
            self.assertTrue(lock.lost.wait(60))


class TestLeases(Scripted):
    def test_lease_is_renewed_through_an_outage(self):
        def serve(request):
            request.refuse(*refusal) if refusal else request.answer()

        refusal = 503, "unavailable"
        node = self.node(lambda request: request.answer({"id": "5", "deleted": 0}), serve)
        with quorate.Client(node.url) as db, db.lease("app", 0.3) as lease:
            self.assertTrue(lease.lost.wait(60))
            refusal, deadline = None, time.monotonic() + 60
            while lease.lost.is_set():
                self.assertLess(time.monotonic(), deadline)
                time.sleep(0.01)
            self.assertIsNone(lease.error)
            refusal = 404, "not_found"
            lease._keeper.join(60)
            self.assertTrue(lease.lost.is_set())
            self.assertIsInstance(lease.error, quorate.NotFound)
