"""Tests of keyspaces and leases against the nodes in QUORATE_ENDPOINT. test/blackbox runs them."""

import pickle
import time
import unittest

import quorate


class Test(unittest.TestCase):
    def test_leases(self) -> None:
        db = quorate.Client(timeout=60)
        self.addCleanup(db.close)
        made = db.set_keyspace("py", prefix="python/", quota_bytes=1 << 20, history="1h")
        self.assertEqual((made["stage"], made["quota_bytes"]), ("open", 1 << 20))
        self.assertIn("py", [keyspace["name"] for keyspace in db.keyspaces()])
        with db.lease("py", "1h") as lease:
            db.put("python/a", "1", lease=lease.id)
            db.txn([{"op": "put", "key": "python/b", "value": "2", "lease": lease.id}])
            item = pickle.loads(pickle.dumps(db.get("python/a")))
            self.assertEqual((len(item), item.revision, item.lease), (5, 2, lease.id))
            self.assertEqual([(i.revision, i.lease) for i in db.scan(prefix="python/")], [(2, lease.id), (3, lease.id)])
            self.assertEqual([(x["id"], x["ttl"], x["keys"]) for x in db.leases("py")], [(lease.id, 3600, 2)])
            db.renew_lease("py", lease.id)
        self.assertEqual(list(db.scan(prefix="python/")), [])
        self.assertEqual(db.keyspace("py")["usage"]["revision"], 4)
        self.assertRaises(quorate.NotFound, db.put, "python/a", "1", lease=lease.id)

        with db.lease("py", 10) as lease:
            granted = next(db.leases("py"))["expires"]
            while next(db.leases("py"))["expires"] == granted:  # until it is renewed, or has expired
                time.sleep(0.1)
            db.revoke_lease("py", lease.id)
            self.assertTrue(lease.lost.wait(60))
        db.drop_keyspace("py")
