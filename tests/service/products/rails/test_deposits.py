"""Notified deposits that are provisional, doubtful or reversed."""

from datetime import timedelta

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.staff.v1 import staff_pb2

from connectors.iso20022.documents import parse
from connectors.iso20022.reading import read_deposits
from connectors.simulator.bank import TRUST_ACCOUNT
from kibubu_client.country_clock import HOME
from node.ledger.statuses import TransferCode
from node.payments.plan import Leg, pack_chain
from node.products.rails.jobs.crediting import IncomingPayments
from node.products.rails.records.incoming import Facts
from node.products.rails.rules.deposits import TrustDeposits
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.servicers.staff import StaffServicer
from tests.connectors.test_iso20022 import detail, entry, notification
from tests.service.one_node import raw
from tests.service.products.rails.hub import PLAN, Hub
from tests.service.products.rails.test_incoming import FLOAT_MINOR, allocate
from tests.service.street import AbortedError

CODE = "<BkTxCd><Domn><Cd>PMNT</Cd><Fmly><Cd>RCHQ</Cd><SubFmlyCd>{}</SubFmlyCd></Fmly></Domn></BkTxCd>"
REVERSAL = {"side": "DBIT", "more": "<RvslInd>true</RvslInd>"}
WAITS = "waits_for_another_person"


class Trust(Hub):
    """Finance has an allowance, so that only a doubt brings in a second person."""

    def __init__(self, node):
        super().__init__(node)
        node.command(put_document={"kind": "allowances", "key": "KES", "body": b"float = 100000", "author": "amina"})
        parts, self.today = self.parts, HOME.date_of(self.leader.now_ns)
        transfers = TransferPipeline(node.store, parts.admission, None, self.leader.metrics, ScoringPolicy())
        around = parts.admission, parts.barrier, parts.guard, transfers, None, parts.view.time_ns
        self._servicers.append((staff_pb2, StaffServicer(node.store, *around)))

    def entry(self, reference, text="AGENT 20001", amount="50", ago=0, more="", side="CRDT"):
        dated = f"</Sts><BookgDt><Dt>{self.today - timedelta(ago)}</Dt></BookgDt>{more}"
        return entry(reference, amount, detail(amount, text)).replace("</Sts>", dated).replace("CRDT", side)

    async def notify(self, *entries, account=TRUST_ACCOUNT, listed=""):
        """Deliver a notification twice."""
        deposits, debits = read_deposits(parse(notification(*entries, account=account)), [listed or account])
        calls = ("ReceivePayments", "payments", [one for one, _ in deposits]), ("AmendPayments", "amendments", debits)
        for method, field, items in calls * 2:
            for one in items:
                one.partner = "hub"
            for one in (await self.call(method, "connector/a", **{field: items})).results if items else ():
                assert one.result not in (pb.INCOMING_RESULT_INVALID, pb.INCOMING_RESULT_TRY_AGAIN), one

    async def move(self, reference, amount_minor=5_000, **line):
        return await self.call(
            "MoveFloat", transfer_id=raw(10**9 + self.node.store.applied_position), amount_minor=amount_minor,
            account_number=self.accounts["agent"], reference=reference, bank_line={"day": str(self.today), **line},
        )  # fmt: skip

    async def state(self):
        """Return the agent's new float, the reasons for what is in suspense, and the shortfalls in review."""
        reviews = (await self.call("ListIncomingPayments", currency="KES", only_review=True)).payments
        reasons = [one.received.status_name for one in await self.in_suspense()]
        return self.available("agent") - FLOAT_MINOR, reasons, [one.shortfall_minor for one in reviews]


@pytest.fixture
async def trust(node):
    return Trust(node)


@pytest.mark.parametrize(
    "other", [{"reference": "12/3"}, {"text": "TILL 123456"}, {"ago": 365}, {"amount": "51"}, {"account": "7700123"}]
)
async def test_another_line_with_the_same_reference_goes_to_staff(trust, other):
    other = {"reference": "1/23"} | other
    account = other.pop("account", TRUST_ACCOUNT)
    await trust.notify(trust.entry("1/23"))
    await trust.notify(trust.entry(**other), account=account)
    assert await trust.state() == (5_000, ["possible_duplicate"], [])


async def test_deposit_under_an_unlisted_spelling_of_the_account_is_held_once(trust):
    iban = {"account": f"KE12EXMP{TRUST_ACCOUNT}", "listed": TRUST_ACCOUNT}
    await trust.notify(trust.entry("A1"))
    await trust.notify(trust.entry("A1"), trust.entry("A2"), **iban)
    await trust.notify(trust.entry("A3"), account="7700123", listed=TRUST_ACCOUNT)
    assert await trust.state() == (5_000, ["unlisted_account"], [])
    await trust.notify(trust.entry("A2"))
    await trust.notify(trust.entry("A1", **REVERSAL), **iban)
    assert await trust.state() == (0, ["unlisted_account"], [0])


async def test_a_returned_cheque_is_never_spendable(trust):
    await trust.notify(trust.entry("C1", more=CODE.format("CCHQ")))
    proposal_id = await allocate(trust, (await trust.in_suspense())[0], "agent")
    await trust.notify(trust.entry("C2", more=CODE.format("UPCQ"), side="DBIT"))
    with pytest.raises(AbortedError, match="may have returned this deposit"):
        await trust.approve(proposal_id)
    assert await trust.state() == (0, ["cheque"], [5_000])


@pytest.mark.parametrize("more", ["<ValDt><Dt>{}</Dt></ValDt>", "<Avlbty><Dt><NbOfDays>1</NbOfDays></Dt></Avlbty>"])
async def test_a_deposit_waits_for_its_value_date(trust, more):
    await trust.notify(trust.entry("V1", more=more.format(tomorrow := str(trust.today + timedelta(1)))))
    assert await trust.state() == (0, ["future_value_date"], [])
    (held,) = await trust.in_suspense()
    for early in (allocate(trust, held, "agent"), trust.move("V2", value_day=tomorrow)):
        with pytest.raises(AbortedError, match=tomorrow):
            await early
    await trust.wait(86_400)
    await trust.approve(await allocate(trust, held, "agent"))
    assert await trust.state() == (5_000, [], [])


@pytest.mark.parametrize(("setting", "ceiling"), [("", 1_000_000), ("deposit_max_minor = 5000\n", 50)])
async def test_automatic_float_has_a_ceiling(trust, setting, ceiling):
    trust.load(PLAN.replace("trust_deposits", f"{setting}trust_deposits"))
    await trust.notify(trust.entry("D1", amount=f"{ceiling}"), trust.entry("D2", amount=f"{ceiling}.01"))
    assert await trust.state() == (100 * ceiling, ["above_ceiling"], [])


@pytest.mark.parametrize("order", [1, -1])
async def test_a_reversal_takes_the_float_back_once(trust, order):
    for one in [trust.entry("D1"), trust.entry("D1", **REVERSAL)][::order] * 2:
        await trust.notify(one)
    assert (await trust.move("D1", -5_000, has_iso_reference=True)).status_name == WAITS
    assert await trust.state() == (0, [], [0])


@pytest.mark.parametrize(("reference", "shortfalls"), [("D1", []), ("LINE1", [5_000])])
async def test_a_reversal_that_staff_have_redeemed_takes_nothing_more(trust, reference, shortfalls):
    await trust.notify(trust.entry("D1"))
    await trust.move(reference, -5_000)
    await trust.notify(trust.entry("D1", **REVERSAL))
    assert await trust.state() == (0, [], shortfalls)


@pytest.mark.parametrize("debit", [REVERSAL, {"side": "DBIT"}])
@pytest.mark.parametrize("more", ["", CODE.format("CCHQ")], ids=["float", "cheque"])
async def test_staff_recover_a_debit_from_the_deposit_that_they_name(trust, more, debit):
    async def recover(reference):
        fields = {"incoming_id": item.incoming_id, "resolution": pb.INCOMING_RESOLUTION_RECOVER, "reason": "Advice"}
        return (await trust.call("ProposeIncomingResolution", **fields, deposit_reference=reference)).proposal_id

    entries = trust.entry("D1", more=more), trust.entry("D2", amount="70"), trust.entry("R1", **debit)
    await trust.notify(*entries)
    (item,) = (await trust.call("ListIncomingPayments", currency="KES", only_review=True)).payments
    for wrong in ("", "D2", "R1"):
        with pytest.raises(AbortedError, match="deposit_reference: must name"):
            await recover(wrong)
    proposal_id = await recover("D1")
    assert await recover("D1") == proposal_id
    await trust.move("LINE2", -5_000, doubt=staff_pb2.DOUBT_REVERSAL)  # It waits for approval.
    assert "redeemed for it, under LINE2" in str(await trust.call("GetProposal", proposal_id=proposal_id))
    await trust.approve(proposal_id)
    await trust.parts.shared(IncomingPayments).poll()
    assert await trust.state() == (7_000, [], [0])
    await trust.notify(*entries)
    again = (await trust.move("LINE1", -5_000)).proposal_id
    assert "R1" in (await trust.call("GetProposal", proposal_id=again)).proposal.asked
    assert await trust.state() == (7_000, [], [0])


async def test_a_credit_that_undoes_a_reversal_does_not_join_the_float_that_staff_issued(trust):
    await trust.move("D1")
    for one in (trust.entry("D1"), trust.entry("D1", **REVERSAL), trust.entry("D1", more=REVERSAL["more"])):
        await trust.notify(one)
    assert await trust.state() == (0, ["possible_duplicate, reversal"], [0])


async def test_a_deposit_that_arrives_with_its_reversal_and_undoing_joins_the_float_that_staff_issued(trust):
    await trust.move("D1")
    await trust.notify(trust.entry("D1"), trust.entry("D1", **REVERSAL), trust.entry("D1", more=REVERSAL["more"]))
    assert await trust.state() == (5_000, ["possible_duplicate, reversal"], [5_000])


async def test_a_deposit_does_not_join_the_undoing_that_overtook_it(trust):
    await trust.notify(trust.entry("D1", more=REVERSAL["more"]))
    await trust.notify(trust.entry("D1"))
    float_minor, reasons, _ = await trust.state()
    assert (float_minor, sorted(reasons)) == (0, ["possible_duplicate", "reversal"])


async def test_staff_recover_a_reversal_that_arrived_with_its_undoing_from_the_deposit(trust):
    await trust.notify(trust.entry("D1"))
    await trust.notify(trust.entry("D1", **REVERSAL), trust.entry("D1", more=REVERSAL["more"]))
    (item,) = (await trust.call("ListIncomingPayments", currency="KES", only_review=True)).payments
    fields = {"incoming_id": item.incoming_id, "resolution": pb.INCOMING_RESOLUTION_RECOVER, "reason": "Advice"}
    await trust.approve((await trust.call("ProposeIncomingResolution", **fields, deposit_reference="D1")).proposal_id)
    await trust.parts.shared(IncomingPayments).poll()
    assert await trust.state() == (0, ["possible_duplicate, reversal"], [0])


@pytest.mark.parametrize(("letters", "ceiling_minor"), [("USD", 8_000_00), ("UGX", 30_000_000)])
async def test_the_default_ceiling_suits_the_currency(trust, letters, ceiling_minor):
    deposits = TrustDeposits(trust.parts, None)
    both = [Facts(currency=letters, amount_minor=ceiling_minor + more) for more in (0, 1)]
    assert [deposits.with_line(one, staff_pb2.BankLine()).deposit.hold for one in both] == ["", "above_ceiling"]


async def test_a_debit_that_only_shares_a_reference_moves_no_money(trust):
    await trust.notify(trust.entry("D1"), trust.entry("D1", side="DBIT"))
    assert await trust.state() == (5_000, [], [5_000])


async def test_float_of_an_earlier_release_counts_under_any_reference(trust):
    leg = Leg(trust.accounts["issuance"], trust.accounts["agent"], 5_000, TransferCode.ISSUE, 404, narrative=b"LINE1")
    await trust.leader.admission.submit(transfers=pack_chain(77, [leg]))
    scanned = {"key": str(trust.accounts["issuance"]), "body": b"%d" % 2**62, "author": "kibubu"}
    trust.node.command(put_document={"kind": "bank-reference-scan", **scanned})
    await trust.notify(trust.entry("FT1", ago=20))
    assert "LINE1" in (await trust.call("GetProposal", proposal_id=(await trust.move("X1")).proposal_id)).proposal.asked
    assert await trust.state() == (5_000, ["possible_duplicate"], [])


@pytest.mark.parametrize("order", [1, -1])
async def test_a_batch_from_a_table_and_its_notified_payments_are_not_both_issued(trust, order):
    batch = entry("B1", "50", detail("20", "20001"), detail("30", "20001"))
    for step in (trust.move("LINE1"), trust.notify(batch))[::order]:
        await step
    assert (await trust.state())[0] == 5_000
