"""One line a payment, of every kind and whatever becomes of it; and whom it names."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_CANCELLED, LINE_STATE_PAID, LINE_STATE_RESERVED, StatementLine
from kibubu.raft.v1 import raft_pb2

from node.ledger.statuses import FraudDecision, TransferCode
from node.payments.kinds import KINDS
from node.payments.plan import HOLD_TIMEOUT_S, Leg, pack_chain, pack_verdict
from node.service.limits import STATEMENT_ISSUER_CHARACTERS_MAX
from node.service.payments.stored import StoredPayments
from node.service.statements.customer_statements import WORDS, check_style_document
from tests.service.every_kind.all_ways import WAYS
from tests.service.every_kind.circumstances import paid
from tests.service.statements.reader import Reader, scene_of
from tests.service.town import KES, MINOR, UGX, Party, Town

pytestmark = pytest.mark.timeout(400)  # the first payment of a machine waits for the compiler
_TABLE = Path(__file__).with_name("lines.txt").read_text().splitlines()
ROWS = [[cell.strip() for cell in line.split("|")] for line in _TABLE if "|" in line]


def said(line: StatementLine, ledger: int = KES) -> str:
    amounts = {name: getattr(line, f"{name}_minor") for name in ("in", "out", "fee", "commission", "reserved")}
    texts = filter(None, (line.description, line.other_name, line.other_number, line.reference))
    return ", ".join([*texts, *(f"{name} {minor / MINOR[ledger]:g}" for name, minor in amounts.items() if minor)])


def named(party: Party, ledger: int = KES) -> str:
    phone = f"0{party.phone[3:]}" if party.ledger == ledger else f"+{party.phone}"
    return f"{party.kind.name.title()} {party.account}, {party.number or phone}"


@pytest.mark.parametrize("ledger", [KES, UGX])
@pytest.mark.parametrize("row", ROWS, ids=lambda row: f"{row[0]} to {row[1]}")
async def test_every_kind_is_one_line_on_each_side(town: Town, row: list[str], ledger: int) -> None:
    scene = await scene_of(town, row[0], row[1], ledger)
    case = scene.case
    await paid(scene)
    original = StoredPayments(case.leader.view).lookup(case.original).outcome.receipt
    for party, other, words in ((case.payer, case.payee, row[2]), (case.payee, case.payer, row[3])):
        lines, totals = Reader(town, page_size=1).read(party, town.now_ns)
        expected = words.replace("OTHER", named(other, party.ledger)).replace("PHONE", f"0{case.phone[3:]}")
        expected = expected.replace("PAYER", case.payer.number or case.payer.phone)
        assert "; ".join(said(line, party.ledger) for line in lines) == expected.replace("ORIGINAL", original)
        assert totals.closing_minor == town.balance(party.account)
        assert "amina" not in str(Reader(town).read(party))


async def test_a_salary_has_its_whole_reference(town: Town, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(WAYS["pay a salary"].request, "reference", "November salary Otieno, with overtime")
    scene = await scene_of(town, "pay a salary")
    await paid(scene)
    assert Reader(town).newest(scene.case.payee).reference == "November salary Otieno, with overtime"


ONE_SIDED = {  # The other side has no statement here.
    "pay a utility": "Utility bill paid, One, 123, out 1200, fee 23",
    "pay another wallet": "Sent to another provider, One, 254733000007, out 1200, fee 23",
    "pay a bank account": "Sent to a bank, One, 123, out 1200, fee 23",
    "settle to the bank": "Settled to the bank, Shop, One, 123, out 1200, fee 23",
    "receive from a partner": r"Money received, hub, \d+, in 1200",
    "save": "Moved to savings, out 1200",
    "lock savings": "Moved to locked savings, out 1200",
    "withdraw savings": "Withdrawn from savings, in 1200",
}


@pytest.mark.parametrize("way", ONE_SIDED)
async def test_payment_with_an_outside_party_or_savings_is_one_line(town: Town, way: str) -> None:
    scene = await scene_of(town, way)
    await paid(scene)
    party = scene.case.payer or scene.case.payee
    (line,), totals = Reader(town, page_size=1).read(party, town.now_ns)
    assert re.fullmatch(ONE_SIDED[way], said(line))
    assert totals.closing_minor == town.balance(party.account)


def test_no_kind_is_left_out() -> None:
    assert {row[0] for row in ROWS} | set(ONE_SIDED) == set(WAYS)
    assert set(WORDS) == set(KINDS)


@pytest.mark.parametrize("end", ["released", "refused", "expired"])
async def test_a_period_that_ends_while_a_payment_is_held(
    town: Town, end: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene, number = await scene_of(town, "send"), next(town.ids)
    case, held_ns = scene.case, town.now_ns
    monkeypatch.setattr(town.check, "decision", FraudDecision.HOLD)
    receipt = (await scene.pay(number)).receipt

    def shown(party: Party, from_ns: int, to_ns: int = 0) -> list[tuple[int, int, int, int]]:
        lines, _ = Reader(town, page_size=1).read(party, from_ns, to_ns)
        assert all(line.receipt == receipt for line in lines)
        return [
            (line.state, line.reserved_minor, line.out_minor + line.fee_minor, line.balance_minor) for line in lines
        ]

    waiting = [(LINE_STATE_RESERVED, 122_300, 0, 2_000_000)]
    assert shown(case.payer, held_ns) == waiting
    town.pass_time(case.leader, HOLD_TIMEOUT_S + 1 if end == "expired" else 60)
    cut_ns = town.now_ns - 2 * 10**9
    if end != "expired":
        await case.leader.admission.submit(transfers=pack_verdict(number, 3, b"amina", release=end == "released"))
    ended = [(LINE_STATE_PAID, 0, 122_300, 1_877_700) if end == "released" else (LINE_STATE_CANCELLED, *waiting[0][1:])]
    assert shown(case.payer, held_ns, cut_ns) == waiting  # a period that is over stays as it was
    assert shown(case.payer, held_ns) == shown(case.payer, held_ns, town.now_ns + 10**9) == ended
    assert shown(case.payer, cut_ns) == ([] if end == "expired" else ended)
    assert shown(case.payee, held_ns, cut_ns) == []
    assert len(shown(case.payee, held_ns)) == (end == "released")


async def test_a_voucher_that_its_sender_takes_back(town: Town) -> None:
    scene, number = await scene_of(town, "send a voucher"), next(town.ids)
    sent = await scene.pay(number)
    await scene.way.take_back(scene.case, next(town.ids), number.to_bytes(16, "big"), 0)
    (line,), _ = Reader(town).read(scene.case.payer, town.now_ns)
    assert (line.state, line.receipt, line.description) == (LINE_STATE_CANCELLED, sent.receipt, "Voucher sent")


async def test_transfers_of_the_operator_name_nobody_and_pass_for_no_payment(town: Town) -> None:
    scene, number = await scene_of(town, "send"), next(town.ids)
    await scene.pay(number)
    payer, fees = scene.case.payer, town.system("fees")
    leg = Leg(payer.account, fees, 500, TransferCode.PRINCIPAL, KES, transfer_id=town.new_id(), narrative=b"by amina")
    await scene.case.leader.admission.submit(transfers=pack_chain(number, [leg]))
    (by_hand, _, issued), _ = Reader(town).read(payer)
    assert (said(by_hand), by_hand.receipt, said(issued)) == ("Transfer out, out 5", "", "Money paid in, in 20000")


async def test_a_recycled_number_keeps_its_holders_apart(town: Town) -> None:
    scene = await scene_of(town, "send")
    old = scene.case.payee
    await paid(scene)
    scene.close(old)
    (new,) = town.parties([old.kind], phone=old.phone)
    await paid(scene)
    lines, _ = Reader(town).read(scene.case.payer, town.now_ns)
    shown = [(f"{line.other_name}, {line.other_number}", line.other_number_is_former) for line in lines]
    assert shown == [(named(new), False), (named(old), True)]
    lines, totals = Reader(town).read(new)
    assert (len(lines), totals.opening_minor, totals.closing_minor) == (1, 0, 120_000)
    assert len(Reader(town).read(old)[0]) == 3


async def test_an_old_payment_does_not_give_a_new_number_away(town: Town) -> None:
    scene, phone = await scene_of(town, "send"), town.new_phone()
    payee = scene.case.payee
    await paid(scene)
    handle = raft_pb2.AccountHandle(key="msisdn", value=payee.phone)
    town.node.command(remove_handle={"account_number": payee.account, "handle": handle})
    town.node.add_handle(payee.account, "msisdn", phone)
    assert Reader(town).newest(scene.case.payer).other_number == f"07*****{phone[-3:]}"


async def test_people_are_shortened_where_the_operator_says_so_and_shops_never(town: Town) -> None:
    reader = Reader(town, b"shorten_numbers = true\nshorten_names = true")
    shop, airtime = await scene_of(town, "pay a till", "till"), await scene_of(town, "buy airtime")
    await paid(shop)
    await paid(airtime)
    payer, till = shop.case.payer, shop.case.payee
    town.node.command(set_name={"account_number": payer.account, "name": "Wanjiku Njeri Kamau"})
    assert said(reader.newest(till)) == f"Payment for goods, Wanjiku N. K., 07*****{payer.phone[-3:]}, in 1200"
    assert said(reader.newest(payer)) == f"Goods paid, {named(till)}, out 1200"
    assert reader.newest(airtime.case.payer).other_number == "07*****007"


def test_a_slip_in_the_operators_choice_is_named() -> None:
    longest = b"x" * STATEMENT_ISSUER_CHARACTERS_MAX
    assert check_style_document("", b'issuer = "%s"' % longest) == "all"
    for key, body, complaint in (
        ("", b'issuer = "%sx"' % longest, "issuer: must be 1 to 60 characters"),
        ("", b"shorten_number = true", "unknown field `shorten_number`; the fields are issuer, shorten_numbers"),
        ("", b'shorten_names = "yes"', "Expected `bool`.*shorten_names"),
        ("", b"\xff", "body: must be TOML"),
        ("KES", b"", "key: must be all"),
    ):
        with pytest.raises(ValueError, match=complaint):
            check_style_document(key, body)
