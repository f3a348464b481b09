"""What `verify` says of nodes whose hashes differ."""

from __future__ import annotations

from kibubu.admin.v1 import admin_pb2

from cluster.operations.inspection import Verification, hash_problems, verify_timeout_s, with_history


def test_equal_hashes_are_no_problem() -> None:
    assert hash_problems(7, {}) == []
    assert hash_problems(7, {"n1": b"a" * 32}) == []
    assert hash_problems(7, {"n1": b"a" * 32, "n2": b"a" * 32}) == []


def test_different_ones_name_the_position_and_the_nodes() -> None:
    (problem,) = hash_problems(7, {"n1": b"\1" * 32, "n3": b"\2" * 32, "n2": b"\1" * 32})
    assert problem == ("the hash chains differ at position 7: n1 010101010101, n2 010101010101, n3 020202020202")
    assert Verification().ok
    assert not Verification(problems=[problem]).ok


def test_of_a_node_that_has_applied_nothing_yet_nothing_is_proven() -> None:
    full, empty, verdict = (
        admin_pb2.VerifyResponse(ok=True, position=26),
        admin_pb2.VerifyResponse(ok=True),
        Verification(),
    )
    assert with_history({"n1": full, "n2": empty, "n3": full}, verdict) == {"n1": full, "n3": full}
    assert verdict.problems == ["n2: has applied nothing yet, so nothing could be verified"]
    assert with_history({"n1": empty, "n2": empty}, verdict) == {}
    assert len(verdict.problems) == 1


def test_a_ledger_with_one_payment_in_each_entry_has_time_to_verify() -> None:
    """A busy node verifies about a thousand small entries a second."""
    entries = 10_000_000
    size = admin_pb2.GetStatusResponse(applied_position=entries, transfers_total=3 * entries, accounts_total=1_000)
    assert verify_timeout_s(size) > 2 * entries / 1_000


def test_the_positions_that_a_restore_skips_add_no_time() -> None:
    """gRPC treats a deadline that is centuries away as already past."""
    size = admin_pb2.GetStatusResponse(applied_position=1 << 40, transfers_total=100, accounts_total=40)
    assert verify_timeout_s(size) < 3_600
