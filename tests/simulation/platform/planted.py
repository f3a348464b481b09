"""Faults that are planted in the code that handles money, to prove that platform runs find them.

Each names a function under `node`, a piece of its source, and the replacement.
"""

from __future__ import annotations

import inspect
import pkgutil
import runpy
import sys
import textwrap
from contextlib import ExitStack
from types import CodeType

FAULTS = {
    "wrong_pin_pays_on_fast_path": (
        "service.payments.fast_path.validation:FastValidator.validate", "not batch.is_bulk", "False",
    ),
    "fees_and_duty_swapped": ("service.payments.stages.posting:_transfers", "fees, excise = p", "excise, fees = p"),
    "allowance_is_for_each_payment": ("service.payments.protection:Payer._new_minor", "return total_minor", "return 0"),
    "levy_booked_as_duty": ("service.payments.stages.posting:_transfers", "tax.account", "'excise'"),
    "commission_to_customer": ("service.payments.stages.posting:_transfers", "is Agent.PAYER", "is Agent.PAYEE"),
    "held_payment_is_posted": ("service.payments.stages.posting:build_legs", "HOLD_TIMEOUT_S", "0"),
    "refusal_releases_hold": (
        "products.fraud_review.rules.verdicts:verdict_of", "release=release, first", "release=True, first",
    ),
    "account_seen_inside_apply": (
        "service.accounts.sub_accounts:LedgerStore.accounts_total.fget", "_accounts", "_state.accounts",
    ),
    "interest_remainder_dropped": (
        "products.savings.rules:earnings", "accrued - interest_minor * PARTS", "accrued * ~day.is_paid",
    ),
    "reversal_forgets_savings": (
        "service.payments.history:PaymentHistory._reversed_minor", "if stored is None", "if True",
    ),
    "court_hold_is_doubled": ("products.holdings.rules:place_court_hold", " - sum_minor(holds[reference])", ""),
    "victim_is_repaid_twice": ("products.fraud_reports.rules.holds:loss_of", " - taken_minor", ""),
    "rejected_report_keeps_holds": ("products.fraud_reports.rules.cases:decide", " * upholds", ""),
    "tax_remainder_dropped": ("products.savings.rules:earnings", ' + before["tax"]', ""),
    "early_unlock_keeps_rate": ("products.savings.rules:earnings", "np.minimum(accrued, ordinary)", "accrued"),
    "lock_released_early": ("products.savings.jobs:_OneDay._state", "<= self._day", "<= self._day + 1"),
    "interest_on_later_deposits": ("products.savings.jobs:DayEnd.read", " - self._gained_minor[accounts]", ""),
    "largest_balance_ignored": ("products.savings.orders:_check_deposits", " - saved_minor", ""),
    "draw_exceeds_agreed_amount": ("products.overdraft.orders:_is_agreed", "<= most_minor", "<= 2 * most_minor"),
    "limit_ignores_debt": ("products.overdraft.records:overdrafts_of", " - debt.owed_minor", ""),
    "opt_out_ignored": ("products.overdraft.records:overdrafts_of", "not has_opted_in or ", ""),
    "first_daily_fee_skipped": ("products.overdraft.records:Debt.fees_due", ">= band.free_days", "> band.free_days"),
    "new_terms_reprice_debt": (
        "products.overdraft.jobs:Collector._charge", "debt.agreed(versions, currency).terms",
        "terms_now(self._view, currency)",
    ),
    "write_off_keeps_limit": ("products.overdraft.servicer:write_off_commands", "_ENDED", "Limit(limit_minor=1)"),
    "repayment_leaves_a_cent": (
        "products.overdraft.jobs:Collector._repayment", "control, amount_minor,",
        "control, amount_minor - 1,",
    ),
    "send_is_forgotten": ("products.rails.jobs.claims:Claims._intend", ", send_time_ns=now_ns", ""),
    "time_out_refunds_sent_payment": (
        "products.rails.jobs.engine:OutgoingEngine._review_overdue", "standing.may_be_sent", "True",
    ),
    "wait_is_skipped_outside": ("products.rails.records.outgoing:Standing.is_waiting", "wait_s > 0", "wait_s < 0"),
    "wait_is_skipped_inside": ("service.payments.waits:with_reservation", "minor <= 0", "minor > 0"),
    "wait_loses_its_rest": ("service.payments.waits:freeing", "one.amount_minor - minor", "0"),
    "contradiction_ignored": (
        "products.rails.records.outgoing:after_late_report", "is_opposite and not", "False and not",
    ),
    "refund_keeps_discount": ("products.rails.rules.booking:pack_booking", "discount + ", ""),
    "cancelled_order_pays": (
        "products.standing_orders.jobs:OrderRun._is_due", "stored.state == pb.ORDER_STATE_ACTIVE and ", "",
    ),
    "missed_days_skipped": (
        "products.standing_orders.jobs:OrderRun._catch_up", "last.value.day + 1", "max(last.value.day + 1, today)",
    ),
    "new_leader_repeats_instalment": (
        "products.standing_orders.orders:instalment", "payment_id(stored, day)",
        "payment_id(stored, view.time_ns())",
    ),
    "any_secret_redeems": ("products.vouchers.orders:_with_secret", "secret.encode()", "one.encode()"),
    "stranger_pays_request": (
        "products.pay_requests.orders:pay", "return PaymentStatus.REQUEST_NOT_FOUND  #", "pass  #",
    ),
    "request_paid_twice": ("products.pay_requests.orders:pay", "first_id=requests.paid_id(pay_request)", ""),
    "returns_exceed_payment": (
        "products.reversals.orders:_Reversal._order", " - self._reversed_minor", "",
    ),
    "unapproved_batch_pays": (
        "products.bulk.servicer:BulkServicer.PayRows", "!= pb.BATCH_STATE_APPROVED",
        "== pb.BATCH_STATE_SUBMITTED",
    ),
    "maker_approves_own_batch": (
        "products.bulk.servicer:BulkServicer.DecideBatch", "Objection.OWN_REQUEST in found", "False",
    ),
    "refused_airtime_is_charged": (
        "products.airtime.jobs:AirtimeRunner._settle", "narrative, end,", "narrative, TransferFlag.POST,",
    ),
    "bill_misses_other_case": ("products.bills.records:bill_key", ".upper()", ""),
    "operator_lifts_legal_freeze": ("service.accounts.freezes:check_legal_freezes", "(unfreezes or closes)", "closes"),
    "id_opens_two_wallets": (
        "products.customers.rules.registration:open_account", "states.id_is_used(phone.currency, customer)", "False",
    ),
    "open_wallet_is_erasable": (
        "products.customers.rules.personal_data:_check_erasable", "not is_closed(store, account)", "False",
    ),
    "mandate_ignores_limit": ("products.mandates.orders:_not_covered", "if 0 < terms", "if 0 > terms"),
    "paid_code_is_free_again": (
        "products.qr.api:_use_once", "!= pb.STATE_FAILED", "not in (pb.STATE_FAILED, pb.STATE_COMPLETED)",
    ),
    "quote_covers_other_amount": ("products.remittances.orders:_promised", "quote.amount_minor", "order.amount_minor"),
    "bank_reference_in_other_case": ("products.treasury.records:_reference_key", "normalise(reference)", "reference"),
    "refused_callback_is_delivered": (
        "outputs.callbacks.deliveries:DeliveryDraft._end_or_retry", "is_success(attempt)", "True",
    ),
    "lost_callback_is_not_repeated": (
        "outputs.callbacks.queues:Schedule.pass_time", "queued.queue.due.append(queued)", "pass",
    ),
}  # fmt: skip


def plant(name: str, stack: ExitStack) -> None:
    """Replace the function's code until the stack is closed."""
    path, right, wrong = FAULTS[name]
    function = inspect.unwrap(pkgutil.resolve_name(f"node.{path}"))
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(right) == 1, f"{path} no longer contains {right!r} exactly once"
    module = compile(source.replace(right, wrong), path, "exec")
    stack.callback(setattr, function, "__code__", function.__code__)
    functions = (one for one in module.co_consts if isinstance(one, CodeType))  # Annotations have their own code.
    function.__code__ = next(one for one in functions if one.co_name == function.__name__)


if __name__ == "__main__":  # The arguments are a fault's name and a real node's command: NAME python -m node ...
    fault, _, _, *sys.argv = sys.argv[1:]
    plant(fault, ExitStack())
    runpy.run_module(sys.argv[0], run_name="__main__")
