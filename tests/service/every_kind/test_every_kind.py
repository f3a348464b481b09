"""Every kind of payment to everybody, in whatever circumstances: answers.txt says what is right, one test for each."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from node.ledger.columns import AccountKind
from node.payments.kinds import CHECK_BALANCE, KINDS
from node.products.pay_requests.terms import PAY_REQUEST_OF_BILLER
from node.products.reversals.terms import REVERSAL_BY_OPERATOR, REVERSAL_BY_PAYER
from node.products.vouchers.terms import VOUCHER_TO_ACCOUNT
from node.warm_up import warm_up
from tests.service.every_kind.all_ways import WAYS
from tests.service.every_kind.circumstances import COLUMNS, LEFT, SLEEP_S, Scene
from tests.service.every_kind.ways import AMOUNT, CUSTOMER, PART, Case, Outcome
from tests.service.town import KES, UGX, Town

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
_PARTS = re.split(
    r"\n(?=The words:|After these|way  |Nobody else)", Path(__file__).with_name("answers.txt").read_text()
)
_LINES = [[line for line in part.splitlines()[1:] if line.strip()] for part in _PARTS]
_MOVING, _UNDONE, _TABLE, _OTHERS = _LINES[1:]
STATUSES = dict(line.split()[:2] for line in _MOVING + _UNDONE)
UNDONE = {line.split()[0] for line in _UNDONE}
IN_MEMORY = Path("/dev/shm")
TIERS = {"asleep": 1, "twice": 2}  # of the payer, by column
_TIER = '[[tier]]\nnumber = %d\nname = "T"\ncurrency = "KES"\nutc_offset_minutes = 180\n%s\n'
LIMITED = "".join(_TIER % one for one in ((1, "dormant_after_days = 1"), (2, "day = 1500")))
Answer = tuple[str, float, float]  # what was told, and what payer and payee have more, in shillings
COMMISSION_OF_THE_REST = 9  # of a deposit of 700


class Row(NamedTuple):
    way: str
    to: str
    payer: int  # what each has more once it is done, in shillings
    payee: int
    answers: dict[str, str]


def _row(line: str) -> Row:
    way, to = re.split(r"  +", line.split("|")[0].strip())
    payer, payee, *words = " ".join(line.split("|")[1:]).replace(" . ", " 0 ").split()
    return Row(way, to, int(payer), int(payee), dict(zip(COLUMNS, words, strict=True)))


ROWS = [_row(line) for line in _TABLE]
CELLS = [(row, column) for row in ROWS for column, word in row.answers.items() if not word.startswith("-")]
NEVER = [
    (way, kind, status)
    for way, kinds, status in (re.split(r"  +", line.strip()) for line in _OTHERS)
    for kind in kinds.split()
]


@pytest.fixture(scope="module")
def town() -> Iterator[Town]:
    warm_up()
    with tempfile.TemporaryDirectory(dir=IN_MEMORY if IN_MEMORY.is_dir() else None) as folder:
        town = Town(Path(folder), Path(__file__).with_name("prices.toml"))
        town.document("tiers", "tiers", LIMITED.encode())
        yield town
        town.node.store.close()


async def _scene(town: Town, name: str, to: str, column: str) -> Scene:
    way, ledger = WAYS[name], UGX if column == "ugx" else KES
    case = Case(town, way.leader(town), ledger)
    kind = AccountKind[to.upper()] if to.upper() in AccountKind.__members__ else CUSTOMER
    way.people(case, kind, TIERS.get(column, 0))
    if column == "asleep" and case.payer is not None:
        town.pass_time(case.leader, SLEEP_S)
        town.fund([(case.payer.account, 100)])
    scene = Scene(way, case)
    await scene.set_up()
    return scene


def _expected(row: Row, column: str) -> Answer:
    word = row.answers[column]
    status = STATUSES[word]
    if word in UNDONE or (word == "held" and column in ("refused", "expired")):
        return status, 0, 0
    if word == "share":
        return status, PART - AMOUNT + COMMISSION_OF_THE_REST, AMOUNT - PART
    if word in ("undone", "less"):
        part = AMOUNT if word == "undone" else PART
        return status, row.payer + part, row.payee * (AMOUNT - part) // AMOUNT
    if column == "spent":
        return status, -LEFT, LEFT
    if column == "twice":  # and the fees are paid twice
        return status, 2 * row.payer + AMOUNT, 2 * row.payee - AMOUNT
    back = {"back": AMOUNT, "part": PART}.get(column, 0) if word == "done" else 0
    return status, row.payer + back, row.payee - back


def _came(scene: Scene, told: Outcome, *, is_shared: bool = False) -> Answer:
    payer, payee = scene.gained(scene.case.payer), scene.gained(scene.case.payee)
    if is_shared and 0 <= payer + AMOUNT - PART <= COMMISSION_OF_THE_REST:
        payer = PART - AMOUNT + COMMISSION_OF_THE_REST
    return told.status_name, payer, payee


def _said(answer: Answer) -> str:
    status, payer, payee = answer
    return f"{status}, payer {payer:+g}, payee {payee:+g}"


@pytest.mark.parametrize(("row", "column"), CELLS, ids=[f"{row.way} to {row.to}, {column}" for row, column in CELLS])
async def test_cell(town: Town, row: Row, column: str) -> None:
    scene = await _scene(town, row.way, row.to, column)
    told = await COLUMNS[column](scene)
    expected, is_shared = _expected(row, column), row.answers[column] == "share"
    came = _came(scene, told, is_shared=is_shared)
    if expected[0] == "*":
        came = ("*", *came[1:])
    what = f"{row.way} to {row.to}, {column}"
    assert came == expected, f"{what}: right is {_said(expected)}; came {_said(came)}"
    assert not scene.wrong, f"{what}: {'; '.join(scene.wrong)}"
    town.node.assert_balanced()


@pytest.mark.parametrize(("way", "to", "status"), NEVER, ids=[f"{way} to {to}" for way, to, _ in NEVER])
async def test_nobody_else_is_paid_that_way(town: Town, way: str, to: str, status: str) -> None:
    scene = await _scene(town, way, to, "paid")
    told = await COLUMNS["paid"](scene)
    came, expected = _came(scene, told), (status, 0, 0)
    assert came == expected, f"{way} to {to}: right is {_said(expected)}; came {_said(came)}"


def test_every_kind_is_there() -> None:
    rare = (REVERSAL_BY_PAYER, REVERSAL_BY_OPERATOR, VOUCHER_TO_ACCOUNT, PAY_REQUEST_OF_BILLER, CHECK_BALANCE)
    known = {(int(terms.kind), int(terms.signer)) for terms in (*KINDS.values(), *rare)}
    assert {(int(WAYS[row.way].kind), int(WAYS[row.way].signer)) for row in ROWS} == known
    assert {row.way for row in ROWS} == set(WAYS)
