import random

import lmdb

from node.storage.books.ledger_db import copy_ledger
from node.storage.disk import page_slack


def test_a_copy_keeps_every_value_and_nothing_of_the_replaced_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(page_slack, "PAGES_AT_ONCE", 7)
    draw, values, secret = random.Random(1), {}, b"destroyed"
    with lmdb.open(str(tmp_path / "source"), map_size=1 << 28, max_dbs=2, sync=False) as env:
        keys, data = env.open_db(b"keys"), env.open_db(b"data")
        for content in [secret * 4] * 30 + [b""]:
            with env.begin(write=True) as txn:
                for size in (9, 300, 2_000, 2_100, 3_001, 4_079, 4_080, 4_081, 9_000, 40_000) * 3:
                    values[key := draw.randbytes(draw.randint(5, 20))] = value = draw.randbytes(size)
                    txn.put(key, value, db=data)
                for number in range(500):
                    txn.put(b"%d" % number, content, db=keys)
        env.copy(str(tmp_path), compact=True)
    assert secret in (tmp_path / "data.mdb").read_bytes()
    (tmp_path / "data.mdb").unlink()
    copy_ledger(tmp_path / "source", tmp_path)
    assert (tmp_path / "data.mdb").read_bytes().count(secret) == 0
    with lmdb.open(str(tmp_path), max_dbs=2) as env, env.begin(db=env.open_db(b"data")) as txn:
        assert dict(txn.cursor().iternext()) == values
