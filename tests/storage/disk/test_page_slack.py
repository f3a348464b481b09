import random

import lmdb
import pytest

from node.storage.books.ledger_db import copy_ledger
from node.storage.disk import database_image


def create_with_page_size(folder, page_bytes):
    """Create an empty database as a machine with this page size would. The size is a field of both meta pages."""
    with lmdb.open(str(folder)) as env:
        own_bytes = env.stat()["psize"]
    content = (folder / "data.mdb").read_bytes()
    metas = (
        content[at : at + 40] + page_bytes.to_bytes(4, "little") + content[at + 44 : at + 512] for at in (0, own_bytes)
    )
    (folder / "data.mdb").write_bytes(b"".join(one.ljust(page_bytes, b"\0") for one in metas))


@pytest.mark.parametrize("page_bytes", [4_096, 16_384, 32_768])
def test_a_copy_keeps_every_value_and_nothing_of_the_replaced_ones(tmp_path, monkeypatch, page_bytes):
    monkeypatch.setattr(database_image, "PAGES_AT_ONCE", 7)
    monkeypatch.setattr(database_image.os, "fsync", lambda _: None)
    draw, values, secret = random.Random(1), {}, b"destroyed"
    full = page_bytes - 16  # the longest value in one overflow page
    sizes = (0, 9, 300, full // 2 - 21, full // 2 + 61, full - 1, full, full + 1, full + page_bytes, 9 * page_bytes)
    create_with_page_size(tmp_path / "source", page_bytes)
    with lmdb.open(str(tmp_path / "source"), map_size=1 << 28, max_dbs=2, sync=False) as env:
        assert env.stat()["psize"] == page_bytes
        keys, data = env.open_db(b"keys"), env.open_db(b"data")
        for content in [secret * 4] * 15 + [b""]:
            with env.begin(write=True) as txn:
                for size in sizes * 2:
                    values[key := draw.randbytes(draw.randint(5, 20))] = value = draw.randbytes(size)
                    txn.put(key, draw.randbytes(draw.choice(sizes)), db=data)  # LMDB may reuse this value's pages.
                    txn.put(key, value, db=data)
                for key in draw.sample([*values], 5):
                    assert txn.pop(key, db=data) == values.pop(key)
                for number in range(2_000):
                    txn.put(b"%d" % number, content, db=keys)
        env.copy(str(tmp_path), compact=True)
    assert secret in (tmp_path / "data.mdb").read_bytes()
    (tmp_path / "data.mdb").unlink()
    copy_ledger(tmp_path / "source", tmp_path)
    assert (tmp_path / "data.mdb").read_bytes().count(secret) == 0
    with lmdb.open(str(tmp_path), max_dbs=2) as env, env.begin(db=env.open_db(b"data")) as txn:
        assert dict(txn.cursor().iternext()) == {key: txn.get(key) for key in values} == values
