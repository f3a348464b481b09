"""This module serves the page that issues e-money for deposits in the trust account, and redeems it for withdrawals."""

from __future__ import annotations

from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.staff.v1 import staff_pb2
from starlette.responses import Response

from console.errors import RefusedError, refused_by_ledger
from console.finance.balances import TAX_PREFIX, tax_accounts
from console.finance.bank.evidence import DIFFERS, FOUND, MISSING, REFUSALS, TAKEN, BankEvidence, Evidence, Shown
from console.finance.bank.matches import Matches
from console.finance.bank.scope import Scope
from console.finance.setting_pages import allowances_minor
from console.index import queries
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.bank_references import normalise
from kibubu_client.currencies import BY_NUMBER
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.admin.proposals import all_proposals
from kibubu_shared.admin.vocabulary import SAVINGS_BANK, WITHHOLDING_TAX

pages = Pages()
OUTLETS = {"agent": N_("Agent"), "till": N_("Till"), "paybill": N_("Paybill")}
_OWN = {
    "fees": N_("Fees"),
    "excise": N_("Excise duty"),
    "airtime": N_("Airtime"),
    "liquidity": N_("Liquidity"),
    "commissions": N_("Commission"),
    SAVINGS_BANK: N_("Savings bank"),
    WITHHOLDING_TAX: N_("Withholding tax"),
}
_REFERENCE_BYTES_MAX = 140
_LINES_SHOWN = 10
_CONFLICTS = {
    "bank_reference_already_used": N_("The bank reference {reference} has already been used. Nothing was changed."),
    "bank_reference_is_pending": N_(
        "Another request with the bank reference {reference} is pending. Nothing was changed."
    ),
}
_MAY_BE_REVERSED = N_("Warning: the statement has a debit that may reverse this deposit."), "bad"
FLOAT_VERDICTS = {
    **{verdict: (text, "bad") for verdict, text in REFUSALS.items()},
    FOUND: (N_("The bank statement has an unmatched line with this reference and amount."), "good"),
    DIFFERS: (N_("Warning: the bank statement has this reference, but with another amount."), "bad"),
    TAKEN: (N_("Warning: the bank line with this reference has already been used."), "bad"),
    MISSING: (N_("Warning: no imported bank statement has this reference. Check with the bank first."), "bad"),
}


def outlet_in_form(ctx: RequestContext, kind: str) -> ledger_pb2.Account:
    """Return the account that the form names.

    `kind` is a key of OUTLETS, with its number in the field `number`, or the name of one of the operator's own
    accounts.
    """
    letters, is_own = ctx.currency.letters, kind in _OWN or kind.startswith(TAX_PREFIX)
    if not is_own and kind not in OUTLETS:
        raise RefusedError(N_("Choose an option from the list."), field="kind")
    key, value = ("system", f"{letters}/{kind}") if is_own else (kind, ctx.needed("number", 32).replace(" ", ""))
    return account_with_handle(ctx, key, value)


def account_with_handle(ctx: RequestContext, key: str, value: str) -> ledger_pb2.Account:
    """Return the account in the form's currency. Raises RefusedError for the field `number` if it does not exist."""
    handles = [ledger_pb2.Handle(key=key, value=value, ledger=ctx.currency.number)]
    found = ctx.ask(ledger_pb2.LookupAccountsRequest(handles=handles)).accounts[0] if value else ledger_pb2.Account()
    if not found.account_number:
        raise RefusedError(N_("There is no such account in {currency}."), field="number", currency=ctx.currency.letters)
    return found


@pages.get("/float", (FINANCE,))
def _form(ctx: RequestContext) -> Response:
    scope = Scope.of(ctx)
    matches = Matches(scope)
    matches.match_requested_float()
    line = BankEvidence(scope).unmatched_line(_line_number(ctx)) if ctx.text("line") else None
    skipped = paging.position(ctx, "bank_after")
    lines = matches.open_lines(skip=skipped, count=_LINES_SHOWN + 1)
    issued = paging.position(ctx)
    with ctx.parts.index.reading() as db:
        lately = queries.issues_lately(db, ctx.currency.number, skip=issued, count=PAGE_ROWS + 1)
        taxes = {one["handle"].partition("/")[2]: one["name"] for one in tax_accounts(db, ctx.currency.number)}
    return ctx.page(
        "finance/float.html", kinds=OUTLETS | _OWN | taxes, currencies=ctx.currencies, line=line,
        lines=paging.by_key(lines, lambda _: skipped + _LINES_SHOWN, "bank_after", _LINES_SHOWN),
        lately=paging.by_key(lately, lambda _: issued + PAGE_ROWS),
        alone_minor=allowances_minor(ctx, ctx.currency)["float"],
    )  # fmt: skip


def _line_number(ctx: RequestContext) -> int:
    return ctx.number("line", high=(1 << 63) - 1)


def _terms(ctx: RequestContext, bank: BankEvidence) -> tuple[int, str, Evidence]:
    """Return the form's signed amount, its bank reference and the bank's evidence. A bank line fixes all three."""
    if ctx.text("line"):
        line = bank.line(_line_number(ctx))
        return line.amount_minor, bank.reference_of(line), bank.of_line(line)
    amount_minor = ctx.amount_minor("amount", ctx.currency) * (-1 if ctx.text("direction") == "out" else 1)
    reference = ctx.needed("reference", _REFERENCE_BYTES_MAX)
    if not normalise(reference):
        raise RefusedError(N_("A bank reference must contain a letter or a digit."), field="reference")
    reference = bank.reference_for(amount_minor, reference)
    return amount_minor, reference, bank.of_float(amount_minor, reference)


@pages.post("/float", (FINANCE,), back=_form)
def _move(ctx: RequestContext) -> Response:
    scope, kind = Scope.of(ctx), ctx.text("kind")
    bank, account = BankEvidence(scope), outlet_in_form(ctx, kind)
    amount_minor, reference, evidence = _terms(ctx, bank)
    evidence.require_final()
    # If the line was matched with float under this very reference, the ledger repeats its answer or refuses.
    is_repeat = any(one.used_for == normalise(reference) and bank.line(one.number).settlement for one in evidence.lines)
    if evidence.verdict == TAKEN and not is_repeat:
        raise RefusedError(N_("This bank line has already been used. Nothing was changed."), field="reference")
    who = f"{account.name} {ctx.text('number') if kind in OUTLETS else ''}".strip()
    here, is_out, amount = f"/float?currency={scope.letters}", amount_minor < 0, scope.money(abs(amount_minor))
    direction = N_("Debited from") if is_out else N_("Pay to")
    facts = [(N_("Amount"), amount), (direction, who), (N_("Reference"), reference)]
    if evidence.verdict in (FOUND, TAKEN):
        facts.append((N_("Bank line"), f"{evidence.lines[0].day} {evidence.lines[0].text}"))
    question = N_("Redeem this e-money?") if is_out else N_("Issue this e-money?")
    ctx.confirm(question, facts, here, remark=_remark(bank, evidence))
    request = staff_pb2.MoveFloatRequest(
        transfer_id=ctx.request_id, account_number=account.account_number, amount_minor=amount_minor,
        reference=reference,
    )  # fmt: skip
    if evidence.verdict == FOUND and not is_repeat:
        scope.require_index(scope.today)  # It must show any float for this line under another reference.
        answer = bank.move(request, evidence, _recent_float(ctx, scope, with_pending=True), ctx.ask)
    else:
        answer = ctx.ask(request)
    if answer.status_name in _CONFLICTS:
        raise RefusedError(_CONFLICTS[answer.status_name], field="reference", reference=reference)
    detail = f"{'Redemption' if is_out else 'Float'} of {amount} for {who}, bank reference {request.reference}"
    if answer.status_name == "waits_for_another_person":
        return ctx.proposed(answer.proposal_id, f"{detail}: {ctx.reason}".removesuffix(": "))
    if answer.status_name != "ok":
        raise refused_by_ledger(answer.status_name)
    ctx.record("paid", f"/accounts/{account.account_number}", detail)
    return ctx.done(here, N_("The change has been applied."))


def _message(evidence: Evidence) -> tuple[str, str]:
    return _MAY_BE_REVERSED if evidence.verdict == FOUND and evidence.reversals else FLOAT_VERDICTS[evidence.verdict]


def _remark(bank: BankEvidence, evidence: Evidence) -> str:
    if evidence.verdict != FOUND or evidence.reversals:
        return _message(evidence)[0]
    if bank.similar_entries(evidence.lines):
        return N_("Warning: an unmatched ledger entry may already be the float for this line, or a part of it.")
    return N_("If this exceeds your daily allowance, it needs approval by another user.")


def _recent_float(ctx: RequestContext, scope: Scope, *, with_pending: bool) -> list[tuple[int, str]]:
    """Return the amount and the reference of the float that may not be in the search index yet."""
    movements = (
        one.float_movement
        for one in all_proposals(ctx.caller, decided=True)
        if one.outcome == "ok" or (with_pending and one.state == config_pb2.PROPOSAL_STATE_WAITS)
    )
    return [(one.amount_minor, one.bank_reference) for one in movements if one.ledger == scope.currency.number]


def evidence_for(ctx: RequestContext, proposal: config_pb2.Proposal) -> Shown | None:
    """Return what the bank's statements say about a proposal, or None if it does not move float."""
    movement = proposal.float_movement
    if movement.ledger not in BY_NUMBER:
        return None
    scope = Scope.of(ctx, BY_NUMBER[movement.ledger])
    bank = BankEvidence(scope)
    evidence = bank.of_float(movement.amount_minor, movement.bank_reference)
    similar = bank.similar_entries(evidence.lines) if evidence.verdict == FOUND else []
    return Shown(scope.letters, evidence, _message(evidence), similar)


def require_unused(ctx: RequestContext, proposal: config_pb2.Proposal) -> None:
    """Reserve the proposal's bank line. Raise RefusedError if it has become float under another reference."""
    movement = proposal.float_movement
    if movement.ledger in BY_NUMBER:
        scope = Scope.of(ctx, BY_NUMBER[movement.ledger])
        BankEvidence(scope).reserve_for_approval(
            movement.amount_minor, movement.bank_reference, lambda: _recent_float(ctx, scope, with_pending=False)
        )
