"""Float: e-money for what has reached the trust account, and back for what leaves it."""

from __future__ import annotations

from kibubu.ledger.v1 import ledger_pb2
from kibubu.ledger.v1.ledger_pb2_grpc import LedgerServiceStub
from kibubu.staff.v1 import staff_pb2
from kibubu.staff.v1.staff_pb2_grpc import StaffServiceStub
from starlette.responses import Response

from cluster.money import money
from cluster.setup.people import FINANCE
from console.approvals.allowances import allowances_minor
from console.care.search import currencies_in_use
from console.index import queries
from console.web.languages import N_
from console.web.refusals import RefusedError, refused_by_ledger
from console.web.routes import Pages
from console.web.visit import Visit

pages = Pages()
OUTLETS = {"agent": N_("Agent"), "till": N_("Till"), "paybill": N_("Paybill")}
_OWN = {
    "fees": N_("Fees"),
    "excise": N_("Excise duty"),
    "airtime": N_("Airtime"),
    "liquidity": N_("Liquidity"),
    "commissions": N_("Commission"),
}
_REFERENCE_BYTES_MAX = 32


def outlet_in_form(visit: Visit, kind: str) -> ledger_pb2.Account:
    """`kind`: of OUTLETS, whose number is in the field `number`; or the name of one of the operator's own accounts."""
    letters, is_own = visit.currency.letters, kind in _OWN
    if not is_own and kind not in OUTLETS:
        raise RefusedError(N_("Choose one of the list."), field="kind")
    key, value = ("system", f"{letters}/{kind}") if is_own else (kind, visit.needed("number", 32).replace(" ", ""))
    request = ledger_pb2.LookupAccountsRequest(
        handles=[ledger_pb2.Handle(key=key, value=value, ledger=visit.currency.number)]
    )
    account: ledger_pb2.Account = visit.ask(LedgerServiceStub, "LookupAccounts", request).accounts[0]
    if not account.account_number:
        raise RefusedError(N_("There is no such account in {currency}."), field="number", currency=letters)
    return account


@pages.get("/float", (FINANCE,))
def _form(visit: Visit) -> Response:
    with visit.parts.index.reading() as db:
        lately = queries.issues_lately(db, visit.currency.number)
    return visit.page(
        "finance/float.html", kinds=OUTLETS | _OWN, currencies=currencies_in_use(visit), lately=lately,
        alone_minor=allowances_minor(visit, visit.currency)["float"], REFERENCE_BYTES_MAX=_REFERENCE_BYTES_MAX,
    )  # fmt: skip


@pages.post("/float", (FINANCE,), back=_form)
def _move(visit: Visit) -> Response:
    currency, kind, is_out = visit.currency, visit.text("kind"), visit.text("direction") == "out"
    account, amount_minor = outlet_in_form(visit, kind), visit.amount_minor("amount", currency)
    reference, here = visit.needed("reference", _REFERENCE_BYTES_MAX), f"/float?currency={currency.letters}"
    who, amount = (
        f"{account.name} {visit.text('number') if kind in OUTLETS else ''}".strip(),
        money(currency.letters, amount_minor),
    )
    with visit.parts.index.reading() as db:
        is_repeat = queries.has_issue(db, currency.number, -amount_minor if is_out else amount_minor, reference)
    visit.confirm(
        N_("Take this e-money back?") if is_out else N_("Issue this e-money?"),
        [(N_("Amount"), amount), (N_("Taken from") if is_out else N_("Goes to"), who), (N_("Reference"), reference)],
        here,
        remark=N_("Careful: the same amount was moved with this reference before.") if is_repeat
        else N_("Beyond what you may do alone today, it waits for a second person."),
    )  # fmt: skip
    request = staff_pb2.MoveFloatRequest(
        transfer_id=visit.request_id, account_number=account.account_number,
        amount_minor=-amount_minor if is_out else amount_minor, reference=reference,
    )  # fmt: skip
    answer = visit.ask(StaffServiceStub, "MoveFloat", request)
    if answer.status_name == "waits_for_another_person":
        visit.record("proposed", f"/proposals/{answer.proposal_id}", reference)
        return visit.done(f"/proposals/{answer.proposal_id}", N_("It waits for a second person."))
    if answer.status_name != "ok":
        raise refused_by_ledger(answer.status_name)
    visit.record("paid", f"/accounts/{account.account_number}", f"{amount} {reference}")
    return visit.done(here, N_("It is done."))
