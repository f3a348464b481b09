"""This module searches a business's own payments by receipt, phone number or reference."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_REVERSE, KeyAccount
from kibubu.ledger.v1.ledger_pb2 import LINE_STATE_PAID
from starlette.responses import Response

from console.business.accounts import account_in_form, credential_of, own_key, shortened
from console.database.audit_chain import ANYBODY
from console.index import queries
from console.index.writer import PAID, RETURNS
from console.limits import PAGE_ROWS, QUERY_CHARACTERS_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.phones import normalised
from kibubu_shared.admin.access.console_users import BUSINESS
from node.ledger.statuses import PaymentKind

pages = Pages()


class Found(NamedTuple):
    """A completed payment from the business's side."""

    time_ns: int
    name: str
    number: str
    receipt: str
    reference: str
    kind: int
    amount_minor: int  # negative if the business paid

    @property
    def is_refundable(self) -> bool:
        return self.amount_minor > 0 and self.kind not in (0, *RETURNS)


@pages.get("/business/search", (BUSINESS,))
def _search(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account, words = account_in_form(ctx, key), ctx.short("q", QUERY_CHARACTERS_MAX)
    page: paging.Paged[Found] = paging.Paged([])
    if words:
        indexed = _in_index(ctx, account, words)
        rows = [_found(row, account) for row in indexed.rows]
        of_receipt = [] if ctx.text("after") else _by_receipt(ctx, account, words)
        page = paging.Paged([*of_receipt, *(one for one in rows if one not in of_receipt)], indexed.next_after)
        about = {row[side] for row in indexed.rows for side in ("payer", "payee") if row[side]} or [ANYBODY]
        ctx.record("searched", f"/accounts/{account.account_number}", words, about=about)
    return ctx.page(
        "business/search.html", key=key, account=account, words_typed=words, page=page,
        may_refund=RIGHT_REVERSE in key.rights,
    )  # fmt: skip


def _by_receipt(ctx: RequestContext, account: KeyAccount, words: str) -> list[Found]:
    """Ask the leader, so that a payment is found the moment that it is made."""
    request = accounts_pb2.GetEntryRequest(credential=credential_of(ctx), entry_id=words.upper().replace(" ", ""))
    entry = ctx.ask(request).entry
    is_in = entry.payee.account_number == account.account_number
    if entry.state != LINE_STATE_PAID or not (is_in or entry.payer.account_number == account.account_number):
        return []
    number = shortened((entry.payer if is_in else entry.payee).number, account.currency)
    amount_minor = entry.amount_minor if is_in else -entry.amount_minor
    return [Found(entry.time_ns, entry.other_name, number, entry.receipt, entry.reference, entry.kind, amount_minor)]


def _in_index(ctx: RequestContext, account: KeyAccount, words: str) -> paging.Paged[queries.Row]:
    """Return the payments that have these words as their reference, or that were made with this phone number."""
    own = queries.PaymentFilter(accounts=[account.account_number], states=tuple(PAID), only_with_receipt=True)
    filters = [replace(own, reference=words)]
    if phone := normalised(words, account.currency):
        holder = Party(kind="msisdn", number=phone)
        request = accounts_pb2.GetAccountRequest(
            credential=credential_of(ctx), account=holder, currency=account.currency
        )
        if other := ctx.ask(request).account.party.account_number:
            # The customer's payments are read, because they are far fewer than the business's.
            filters.append(replace(own, accounts=[other], involving=account.account_number))
    with ctx.parts.index.reading() as db:
        found = {row["place"]: row for one in filters for row in queries.payments(db, one, after=ctx.text("after"))}
    rows = sorted(found.values(), key=lambda row: (row["time_ns"], row["place"]), reverse=True)
    return paging.by_key(rows[: PAGE_ROWS + 1], queries.position_of)


def _found(row: queries.Row, account: KeyAccount) -> Found:
    is_in = row["payee"] == account.account_number
    side = "payer" if is_in else "payee"
    amount_minor = row["payee_minor"] if is_in and row["kind"] == PaymentKind.REMITTANCE else row["amount_minor"]
    return Found(
        row["time_ns"], row[f"{side}_name"] or "", shortened(row[f"{side}_handle"] or "", account.currency),
        row["receipt"], row["reference"], row["kind"], amount_minor if is_in else -amount_minor,
    )  # fmt: skip
