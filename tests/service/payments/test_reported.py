"""Reports count against their recipients in the rules, in the model's input and in training."""

import dataclasses

import numpy as np
import pytest
from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from kibubu.payments.v1 import payments_pb2 as p
from msgspec.structs import replace

from fraud.ledger.replay import Replay
from node.ledger.columns import AccountKind
from node.ledger.features import FEATURE_NAMES
from node.ledger.statuses import FraudDecision
from node.protection import PROTECTION_MODEL_VERSION
from node.service.fraud.rules import FraudRules, Listed, Rule
from node.service.payments.calls import unpacked
from node.service.payments.fraud_reports import REGISTER, REGISTER_KEY, REPORT, FraudReport, ReportRegister
from node.service.payments.reported import REPORTS_IN_STEP_MAX, ReportedRecipients
from node.service.payments.stages.intake import order_of
from node.service.transfers.pipeline import ScoringPolicy, TransferPipeline
from node.storage.archive.catalog import ArchiveError
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.service.leader import SENT
from tests.service.one_node import PIN, raw
from tests.service.payments.test_destinations import AIRTIME, BANK, OTHER_NUMBER
from tests.service.payments.test_protection import BILL, CASH, EXCEEDED, STRANGER, VOUCHER, Protected
from tests.service.products.fraud_reports.hotline import Hotline
from tests.service.town import UGX, Party
from tests.service.transfers.test_pipeline import PRINCIPAL, Sidecar, transfer

COLUMNS = [FEATURE_NAMES.index(name) for name in ("payee_reporters", "destination_reporters")]


class Reporting(Protected):
    def __init__(self, node):
        super().__init__(node)
        self.scored, self.reports, score = [], 0, self.check.score
        self.check.score = lambda rows, *more: self.scored.append(rows.copy()) or score(rows, *more)

    def file(self, reporter, payment=1):
        self.reports += 1
        report = FraudReport(account=reporter, time_ns=self.leader.now_ns, payments=(raw(payment).hex(),))
        self.change(self.reports, report)

    def change(self, number, report=None, **fields):
        report = replace(report or REPORT.read(self.node.store, number), **fields)
        register = ReportRegister(last=self.reports, changed=number)
        for command in (REPORT.put(number, report), REGISTER.put(REGISTER_KEY, register)):
            self.node.command(put_document=command.put_document)

    async def seen(self, rail):
        await self.pay(rail)
        return self.scored[-1][0, COLUMNS].tolist()


@pytest.fixture
async def she(node):
    return Reporting(node)


@pytest.mark.parametrize(
    ("rail", "other", "features"),
    [
        ({}, STRANGER, [1, 0]), (BILL, {"reference": "B2"}, [1, 0]), (VOUCHER, {"payee": "0799000002"}, [1, 0]),
        (AIRTIME, {"payee": OTHER_NUMBER}, [0, 1]), (BANK, {"institution": "second"}, [0, 1]),
        (CASH, {"payee": "20002"}, [0, 0]),
    ],
)  # fmt: skip
async def test_a_report_marks_only_its_recipient_and_never_an_agent(she, rail, other, features):
    assert await she.seen(rail) == [0, 0]
    she.file(1)
    assert [await she.seen(rail | other), await she.seen(rail)] == [[0, 0], features]


async def test_a_reported_account_at_a_paybill_is_new_to_those_who_pay_another_account_there(she):
    she.put("business_reporters_min = 1")
    scammers = BILL | {"reference": "B2"}
    assert [await she.pay(scammers | {"payer_msisdn": "254712000002"}), await she.pay(BILL)] == ["ok", "ok"]
    she.days_pass(8)
    for payment in 1, 2:
        she.file(9, payment)
    assert [await she.pay(BILL), await she.pay(scammers)] == ["ok", "payment_challenged"]


async def test_money_for_a_reported_recipient_waits_although_warnings_are_off(she):
    she.put("warns_of_scams = false")
    await she.pay({})
    she.file(9)
    outcome = await she.leader.pay(900)
    assert (outcome.status_name, outcome.warning) == ("ok", p.FRAUD_WARNING_UNSPECIFIED)
    assert outcome.wait_until_ns > outcome.timestamp_ns


async def test_a_reported_acquaintance_gets_no_more_than_the_allowance(she):
    she.check.version = PROTECTION_MODEL_VERSION
    await she.pay({}, 1_000)
    she.days_pass(8)
    she.file(9)
    await she.swap()
    assert await she.pay({}, 200_100) == EXCEEDED


async def test_the_allow_list_cannot_lift_the_allowance_for_an_acquaintance(she):
    she.check.version = PROTECTION_MODEL_VERSION
    await she.pay({}, 1_000)
    she.days_pass(8)
    await she.swap()
    processor, rules = (
        she.leader.pipeline.processor,
        FraudRules(lists=(Listed("254712000002", Rule.ALLOW_LIST, 1 << 62),)),
    )
    she.check.decision = FraudDecision.REFUSE
    processor.risk = dataclasses.replace(processor.risk, rules=lambda: rules)
    assert await she.pay({}, 200_100) == EXCEEDED


async def test_training_sees_the_count_that_each_payment_met(she):
    await she.pay({})
    for step in (
        lambda: she.file(1), lambda: she.file(1), lambda: she.file(2), lambda: she.file(3), lambda: she.file(4),
        lambda: she.change(5, state=pb.REPORT_STATE_REJECTED), lambda: she.change(4, state=pb.REPORT_STATE_REJECTED),
        lambda: she.change(1, state=pb.REPORT_STATE_REJECTED), lambda: she.change(3, spared=(she.accounts["otieno"],)),
        lambda: she.days_pass(29), lambda: she.days_pass(1),
    ):  # fmt: skip
        step()
        await she.pay({})
    await she.swap()
    await she.pay({})
    scored = np.concatenate(she.scored)
    assert scored[:, COLUMNS[0]].tolist() == [0, 1, 1, 2, 3, 3, 3, 2, 2, 1, 1, 0, 0]
    assert scored[-1, FEATURE_NAMES.index("sim_newness")]
    assert Replay(facts_of(she.node)).take(entries(she.node))[1].tolist() == scored.tolist()


@pytest.mark.parametrize("mode", ["on", "off"])
@pytest.mark.parametrize("rail", [STRANGER, BILL, AIRTIME])
async def test_only_payments_to_reported_recipients_leave_the_fast_path(she, rail, mode):
    she.scoring(mode)
    await she.pay(rail)
    she.file(1)
    pipeline, assessed = she.leader.pipeline, []
    pipeline.fast_path_from, assess = 1, pipeline.processor._assess
    pipeline.processor._assess = lambda payments, *more: assessed.extend(payments) or assess(payments, *more)
    changes = BILL | {"reference": "B2"}, rail | {"payer_msisdn": "254712000002"}
    payments = [p.Payment(payment_id=raw(100 + at), **SENT | one) for at, one in enumerate(changes)]
    replies = await pipeline.answer_all([(p.MakePaymentRequest(payment=one, pin=PIN), one) for one in payments])
    assert unpacked(replies[0]).status_name == "ok"
    assert [(one.place, one.reporters, one.obstacles.cites_reports) for one in assessed] == [(1, 1, rail is STRANGER)]
    assert (unpacked(replies[1]).warning == p.FRAUD_WARNING_REPORTED) == (rail is STRANGER)
    assert mode == "off" or she.scored[-1][:, COLUMNS].sum(axis=1).tolist() == [0, 1]


async def test_a_raw_transfer_is_scored_with_its_payees_reporters(she):
    await she.pay({})
    she.file(1)
    leader, sidecar, reported = she.leader, Sidecar(), ReportedRecipients(she.node.store)
    reported.update(leader.now_ns)
    policy = ScoringPolicy((PRINCIPAL,))
    pipeline = TransferPipeline(she.node.store, leader.admission, sidecar, leader.metrics, policy, reported=reported)
    await pipeline.create(transfer(77, she.account, she.accounts["otieno"], 100, code=PRINCIPAL).tobytes())
    assert sidecar.seen[0][0, COLUMNS].tolist() == [1, 0]


async def test_a_restarted_node_reads_the_reports_in_steps(she):
    await she.pay({})
    for reporter in range(REPORTS_IN_STEP_MAX + 1):
        she.file(reporter)
    reported, payees = ReportedRecipients(she.node.store), [she.account, she.accounts["otieno"]]
    assert not reported.update(she.leader.now_ns)
    assert reported.of_accounts(payees) == {1: REPORTS_IN_STEP_MAX}
    await reported.catch_up(she.leader.now_ns)
    assert reported.of_accounts(payees) == {1: REPORTS_IN_STEP_MAX + 1}


async def test_payments_go_on_if_a_report_needs_a_missing_archive(she, monkeypatch, caplog):
    def missing(*_):
        raise ArchiveError("gone")

    she.file(1)
    monkeypatch.setattr(ReportedRecipients, "_recipients", missing)
    assert await she.pay({}) == "ok"
    assert "cannot be read from the archive" in caplog.text


async def test_a_customers_report_counts_unless_rejected_and_is_a_label_once_upheld(tmp_path):
    bank, found = Hotline(tmp_path), []
    reported = ReportedRecipients(bank.store)
    for step in (bank.report, lambda: bank.judge("REJECTED"), bank.report, bank.judge):  # The second report is barred.
        await bank.send(bank.me, bank.mule, 5_000 + 100 * len(found))
        await step()
        reported.update(bank.store.last_timestamp_ns)
        found.append((reported.of_accounts([bank.mule.account]), any(await bank.labels())))
    assert found == [({0: 1}, False), ({}, False), ({}, False), ({0: 1}, True)]
    bank.close()


@pytest.mark.parametrize("is_voucher", [True, False], ids=["voucher", "remittance"])
async def test_the_wallet_behind_a_voucher_or_a_remittance_is_reported_unless_it_is_spared(tmp_path, is_voucher):
    bank = Hotline(tmp_path)
    reported = ReportedRecipients(bank.store)
    if is_voucher:
        paid = await bank.pay(kind=p.PAYMENT_KIND_SEND_TO_UNREGISTERED, payee=(phone := bank.town.new_phone()))
        wallet = bank.node.account("msisdn", phone)
        redeem = {
            "kind": p.PAYMENT_KIND_REDEEM_VOUCHER,
            "original_receipt": paid.receipt,
            "secret": paid.voucher_secret,
        }
        assert (
            await bank.pay(Party(wallet, AccountKind.CUSTOMER, bank.me.ledger, phone), **redeem)
        ).status_name == "ok"
        again = {"payee": phone}
    else:
        (abroad,) = bank.town.parties([AccountKind.CUSTOMER], UGX)
        wallet, again = (
            abroad.account,
            {"kind": p.PAYMENT_KIND_REMITTANCE, "payee": abroad.phone, "payee_currency": "UGX"},
        )
        again["quote"] = bank.quote(**again).quote
        assert (await bank.pay(**again)).status_name == "ok"
    order = order_of(bank.leader.view, 1, p.Payment(**SENT | again | {"payer_msisdn": bank.me.phone}))
    for step, count in (bank.report, 1), (lambda: bank.judge(spared_accounts=[wallet]), 0):
        await step()
        reported.update(bank.store.last_timestamp_ns)
        assert (reported.of_order(order), reported.of_accounts([wallet]).get(0, 0)) == (count, count)
    bank.close()
