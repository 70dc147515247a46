"""Runs the code in docs/recipes.md against the cluster in QUORATE_ENDPOINT. The quorate command must be in PATH."""

import collections
import concurrent.futures
import json
import os
import pathlib
import queue
import re
import subprocess
import threading
import time
import types
import unittest
import unittest.mock

from quorate import ConditionFailed, NotFound

PAGE = (pathlib.Path(__file__).parents[2] / "docs" / "recipes.md").read_text(encoding="utf-8")
PATIENCE = 60


def blocks(language):
    return "\n".join(re.findall(rf"^```{language}\n(.*?)^```", PAGE, re.M | re.S))


def in_parallel(n, work):
    with concurrent.futures.ThreadPoolExecutor(n) as pool:
        return list(pool.map(work, range(n)))


class Stop(Exception):
    """Ends a recipe that runs for ever."""


class Recipes(unittest.TestCase):
    def setUp(self):
        self.page = types.ModuleType("recipes")
        exec(compile(blocks("python"), "recipes.md", "exec"), vars(self.page))
        self.db = self.page.db
        self.addCleanup(self.db.close)
        self.db.delete_range(all=True)

    def eventually(self, test):
        deadline = time.monotonic() + PATIENCE
        while True:
            result = test()
            if result:
                return result
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.05)

    def test_rate_limiter(self):
        self.assertEqual(sum(in_parallel(12, lambda _: self.page.allowed("ann", limit=5, window=3600))), 5)
        self.assertTrue(self.page.allowed("bob", limit=1, window=1))
        self.eventually(lambda: self.page.allowed("bob", limit=1, window=1))  # although bob keeps trying

    def test_rate_limiter_in_a_shell(self):
        self.db.add("rate/ann", ttl=3600)
        expires = self.db.get("rate/ann").expires
        script = blocks("sh").replace("http://127.0.0.1:7001", os.environ["QUORATE_ENDPOINT"].split(",")[0])
        first, second = subprocess.check_output(["sh", "-ec", script], text=True).splitlines()
        self.assertEqual((first, json.loads(second)["value"]), ("2", "3"))
        self.assertEqual(self.db.get("rate/ann").expires, expires)

    def test_work_queue(self):
        jobs, workers = 60, 6
        for n in range(jobs):
            self.page.enqueue(str(n))

        def work(_):
            for job, payload, claim in iter(lambda: self.page.claim(lease=3600), None):
                self.page.finish(job, claim, [{"op": "add", "key": b"done/" + payload, "delta": 1}])

        with unittest.mock.patch.object(self.db, "txn", wraps=self.db.txn) as txn:
            in_parallel(workers, work)
        self.assertEqual(collections.Counter(item.value for item in self.db.scan(prefix="done/")), {b"1": jobs})
        self.assertEqual(list(self.db.scan(prefix="queue/")), [])
        lost = len(txn.call_args_list) - 2 * jobs
        self.assertLess(lost, jobs, "workers fight for the same jobs")

    def test_work_queue_after_a_worker_has_died(self):
        self.page.enqueue("mail")
        job, _, expired = self.page.claim(lease=0.1)
        again, payload, claim = self.eventually(lambda: self.page.claim(lease=3600))
        self.assertEqual((again, payload, self.page.claim()), (job, b"mail", None))
        self.db.touch(f"queue/claims/{job}", 60, if_match=claim)
        self.assertRaises(ConditionFailed, self.page.finish, job, expired, [{"op": "put", "key": "x", "value": ""}])
        self.page.finish(job, claim)
        self.assertEqual(list(self.db.scan()), [])

    def test_sessions(self):
        token = self.page.log_in("ann")
        key = self.page.session_key(token)
        self.db.touch(key, 600)
        expires = self.db.get(key).expires
        self.assertEqual((self.page.user_of(token), self.page.user_of("guess")), ("ann", None))
        self.assertGreater(self.db.get(key).expires, expires)
        self.page.log_out(token)
        self.assertIsNone(self.page.user_of(token))

        busy = self.page.log_in("bob", lifetime=1)
        self.page.log_in("eve", idle=0.2)
        self.eventually(lambda: self.page.user_of(busy) is None)
        self.eventually(lambda: not list(self.db.scan(prefix="sessions/")))

    def test_configuration(self):
        seen = queue.Queue()

        def apply(settings):
            seen.put(settings)
            if "stop" in settings:
                raise Stop

        self.db.put("config/host", "a")
        follower = threading.Thread(target=self.assertRaises, args=(Stop, self.page.follow, "config/", apply),
                                    daemon=True)
        follower.start()
        self.assertEqual(seen.get(timeout=PATIENCE), {"host": "a"})
        self.db.txn([{"op": "put", "key": f"config/{name}", "value": "b"} for name in ("host", "port")])
        self.assertEqual(seen.get(timeout=PATIENCE), {"host": "b", "port": "b"})
        self.db.txn([{"op": "delete", "key": "config/host"}, {"op": "put", "key": "config/stop", "value": ""}])
        self.assertEqual(seen.get(timeout=PATIENCE), {"port": "b", "stop": ""})
        follower.join()

    def test_secondary_index(self):
        def register(n):
            try:
                self.page.save_user(str(n), {"email": "ann@example.com", "city": "Biel"})
                return str(n)
            except ValueError:
                return None

        [ann] = filter(None, in_parallel(4, register))
        self.page.save_user("bob", {"email": "bob@example.com", "city": "Biel/Bienne"})
        self.assertEqual((self.page.id_by_email("ann@example.com"), self.page.ids_in_city("Biel")), (ann, [ann]))
        self.page.save_user(ann, {"email": "ann@example.org", "city": "Biel/Bienne"})
        self.assertRaises(NotFound, self.page.id_by_email, "ann@example.com")
        self.assertEqual((self.page.ids_in_city("Biel"), self.page.ids_in_city("Biel/Bienne")), ([], [ann, "bob"]))
        for user in ann, "bob":
            self.page.save_user(user, None)
        self.assertEqual(list(self.db.scan()), [])
