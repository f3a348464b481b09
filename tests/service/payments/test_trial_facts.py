"""The fraud trial gathers the same facts as a node, so it credits the controls with what a node does."""

from types import SimpleNamespace

import numpy as np
from kibubu.rails.v1.rails_pb2 import OUTCOME_SETTLED

from fraud.recovery.defences import Complaint, Controls
from fraud.simulate import ledger
from fraud.simulate.population import IS_KNOWN, OWN, RAILS
from node.ledger.features import PIN_SET
from node.ledger.usage import TIER
from node.protection import NO_OBSTACLES, Exit, Facts, is_exempt
from node.service.payments.protection import Payer
from tests.service.payments.test_destinations import AIRTIME, WALLET
from tests.service.payments.test_protection import BILL, CASH, STRANGER
from tests.service.payments.test_reported import Reporting

SUMS = {name: 0 for name in Facts._fields if name.startswith("new_")}


async def test_the_trial_and_the_node_gather_equal_facts(node):
    she, store, gathered = Reporting(node), node.store, []
    she.days_pass(1)
    she.put("swap_allowance_minor = 1_000_000\nreporters_min = 0\n")
    node.command(set_name={"account_number": she.account, "name": "Wanjiku Kamau"})
    view, processor = she.leader.view, she.leader.pipeline.processor
    settings, assess = view.protection(404, view.time_ns()), processor._assess
    rows = store.columns[np.arange(store.accounts_total + 1)]
    columns = np.pad(rows, ((0, 0), (0, ledger.ROW_WIDTH - rows.shape[1])))
    controls, bands = Controls(SimpleNamespace(proofs=None, from_ns=0), None, settings), ledger.tariff_bands()
    controls.begin(columns, np.zeros(len(columns), np.int64))
    unused = np.array([view.time_ns(), she.account, she.accounts["achieng"], 1, 0, 100, 0, 0, OWN, 0])
    ledger.is_known(columns[she.account], unused)  # Compiling these two inside a payment could time it out.
    ledger.post(columns.copy(), bands, unused)

    def pay_in_both(payments, *more):
        order, now_ns = payments[0].order, view.time_ns()
        kind, outside = order.terms.scored_as, order.promise.outside
        destination = 7 if kind in RAILS and not (outside and outside.name) else OWN
        payment = np.array(
            [now_ns, she.account, order.payee_account, kind, 0, order.amount_minor, 0, 0, destination, 0]
        )
        payment[IS_KNOWN] = kind in RAILS and ledger.is_known(columns[she.account], payment)
        columns[she.account, [PIN_SET, TIER]] = store.columns[she.account][[PIN_SET, TIER]]
        payer = Payer(view, settings, she.account, now_ns)
        of_node = payer.with_sums(payer.with_payee(payer.worst_facts(order, payments[0].reporters, None), order))
        both = of_node, controls.facts(columns, payment, controls.reporters(payment))
        gathered.append([one._replace(**SUMS) if is_exempt(settings, one) else one for one in both])
        controls.note_payment(columns, payment, NO_OBSTACLES)
        ledger.post(columns, bands, payment)
        assess(payments, *more)

    async def pay_everybody():
        she.leader.now_ns += 10**9
        for rail in ({}, BILL, CASH, AIRTIME, she.bank_says("KAMAU WANJIKU", 20_000), STRANGER):
            await she.pay(rail, 20_000)
        await she.pay(WALLET, 10_000)

    processor._assess = pay_in_both
    await she.pay({})
    await she.pays_with_outcomes(WALLET, OUTCOME_SETTLED)
    she.days_pass(8)
    await pay_everybody()
    she.file(1, she.last - 1)
    controls.report(Complaint(1, view.time_ns(), view.time_ns(), ((she.accounts["achieng"], 0),), is_by_menu=True))
    she.days_pass(1)
    await she.swap()
    await pay_everybody()
    she.reset()
    await pay_everybody()
    await she.swap()
    await pay_everybody()
    for of_node, of_trial in gathered:
        assert of_node == of_trial
    assert {one.exit for one, _ in gathered} == set(Exit)
    for name in (*SUMS, "is_established", "is_own_bank", "reporters"):
        assert any(getattr(one, name) for one, _ in gathered), name
