"""After the warm-up nothing is left to compile, or to load from the cache, for what a node does first."""

from __future__ import annotations

import ast
import importlib
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np
import pytest
from kibubu.raft.v1 import raft_pb2
from numba.extending import is_jitted

from kibubu_shared.process.config import ConfigError
from node.ledger.compiled import cache
from node.ledger.entry import encode_entry
from node.ledger.overlay import FIELDS, lay_over
from node.ledger.records import TRANSFER, TransferFlag
from node.ledger.scoring import payments_of, words_of, write_decisions
from node.ledger.statuses import TransferCode
from node.payments.limits import limit_broken
from node.service.payments.usage import usage_of
from node.warm_up import warm_up
from tests.service.one_node import START_NS, OneNode

ROOT = Path(__file__).parents[2]
# In a process of its own: in this one other tests have loaded the kernels already.
SCRIPT = """
import sys
from pathlib import Path
from numba.core.registry import CPUDispatcher
from node.ledger import features, kernel, overlay, row_kernels, scoring, tables, usage
from node.payments import pin_kernels
from node.storage.books import id_kernels
from node.warm_up import warm_up
from tests.service.test_warm_up import work

def loaded():
    modules = (features, kernel, overlay, row_kernels, scoring, tables, usage, pin_kernels, id_kernels)
    kernels = (value for module in modules for value in vars(module).values())
    return {value.py_func.__qualname__: len(value.signatures) for value in kernels if isinstance(value, CPUDispatcher)}

if sys.argv[2] == "warm":
    warm_up()
before = loaded()
work(Path(sys.argv[1]))
print(*(name for name, count in loaded().items() if count != before[name]))
"""


def work(folder: Path) -> None:
    node = OneNode(folder)
    people = node.people()
    node.store.checkpoint(wait=True)
    records = np.zeros(3, dtype=TRANSFER)
    records["id_lo"], records["code"], records["ledger"] = (900, 901, 902), 1_001, 404
    records["debit_account"], records["credit_account"] = people["wanjiku"], people["otieno"]
    records["amount_minor"], records["flags"] = 5, (int(TransferFlag.LINKED), int(TransferFlag.LINKED), 0)
    for _ in range(2):
        node.write(encode_entry(START_NS, transfers=records.tobytes()))
    payment = np.array([[people["wanjiku"], people["otieno"], 100, 1, 2]], dtype=np.int64)
    lay_over(node.store.columns, np.zeros((0, FIELDS), dtype=np.int64), payment).extract(START_NS)
    packed = bytearray(records.tobytes())
    payments, scored = payments_of(node.store.columns, words_of(bytes(packed)), np.array([1_001], dtype=np.int64))
    decisions, scores_ppm = np.ones(scored, dtype=np.uint8), np.zeros(scored, dtype=np.int64)
    write_decisions(words_of(packed), payments, decisions, scores_ppm, decisions, 1)
    tier = b'[[tier]]\nnumber = 1\nname = "n"\ncurrency = "KES"\nutc_offset_minutes = 180\nday = 5\n'
    node.command(put_document=raft_pb2.PutDocument(kind="tiers", key="tiers", body=tier, author="n"))
    node.command(set_tier=raft_pb2.SetTier(account_number=people["wanjiku"], tier=1))
    columns, parties = node.store.columns, [people["wanjiku"], people["otieno"]]
    assert limit_broken(columns[parties], node.store.tiers, 0, 1, 501, TransferCode.PRINCIPAL, START_NS)
    assert usage_of(columns[people["wanjiku"]].copy(), node.store.tiers, START_NS) is not None
    assert node.store.lookup_transfer(901) is not None
    assert node.store.statement(people["otieno"], 0, 10)
    node.store.checkpoint(wait=True)
    node.write(encode_entry(START_NS, transfers=records.tobytes()))  # a retry of what is stored by now
    node.store.checkpoint(wait=True)
    node.store.close()


def loaded_by_work(folder: Path, start: str) -> set[str]:
    command = [sys.executable, "-c", SCRIPT, str(folder), start]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=ROOT)
    assert done.returncode == 0, done.stderr
    return set(done.stdout.split())


def test_a_warm_node_loads_no_kernel_while_it_serves(tmp_path: Path) -> None:
    assert loaded_by_work(tmp_path, "warm") == set()


def unloaded_kernels() -> set[str]:
    """Of all that the node's Python calls by name."""
    unloaded = set()
    for path in (ROOT / "node").rglob("*.py"):
        parts = path.relative_to(ROOT).with_suffix("").parts
        names = vars(importlib.import_module(".".join(parts)))
        for function in ast.parse(path.read_bytes()).body:
            if isinstance(function, ast.FunctionDef | ast.ClassDef) and not is_jitted(names.get(function.name)):
                for call in (one for one in ast.walk(function) if isinstance(one, ast.Call)):
                    first, _, rest = ast.unparse(call.func).partition(".")
                    called = getattr(names.get(first), rest, None) if rest else names.get(first)
                    if is_jitted(called) and not called.signatures:
                        unloaded.add(f"{called.__module__}.{called.__name__}")
    return unloaded


def test_the_warm_up_leaves_out_no_kernel() -> None:
    program = f"from {__name__} import *; warm_up(); print(*unloaded_kernels())"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True, cwd=ROOT)
    assert done.stdout.split() == []


def test_a_cold_one_would(tmp_path: Path) -> None:
    assert {
        "check_limits",
        "used",
        "apply_batch",
        "candidates",
        "search_chunk",
        "_in_order",
        "write_decisions",
    } <= loaded_by_work(tmp_path, "cold")


def test_a_system_without_a_folder_for_temporary_files_is_enough(monkeypatch: pytest.MonkeyPatch) -> None:
    def none() -> str:
        raise FileNotFoundError("No usable temporary directory found")

    monkeypatch.setattr(tempfile, "gettempdir", none)
    warm_up()


def test_half_an_upgrade_does_not_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "is_outdated", lambda: True)
    with pytest.raises(ConfigError, match="changed while this node was starting; start it again"):
        warm_up()
