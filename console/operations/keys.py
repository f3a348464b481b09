"""API keys: all of them for operations, their own for businesses. A new key or secret waits for the operator's second
person; a withdrawal waits for nobody."""

from __future__ import annotations

import uuid

from kibubu.business.v1 import keys_pb2
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from kibubu.business.v1.keys_pb2_grpc import KeysServiceStub
from starlette.responses import Response

from cluster.setup.people import BUSINESS, OPERATIONS, secret_of
from cluster.vocabulary import CONSOLE_KEY_PREFIX
from console import words
from console.business.own import account_in_form, credential_of, own_key
from console.care.search import currencies_in_use
from console.finance.floats import OUTLETS, outlet_in_form
from console.limits import LONG_LIST_MAX
from console.web.languages import N_
from console.web.refusals import RefusedError, not_found
from console.web.routes import Pages
from console.web.visit import Visit
from node.ledger.currencies import CURRENCIES

pages = Pages()
_OVERLAP_S = 86_400


def _keys(visit: Visit) -> list[Key]:
    request, found = keys_pb2.ListKeysRequest(), []
    if visit.role == BUSINESS:
        request.credential.CopyFrom(credential_of(visit))
    else:
        request.business = visit.text("of")
    while True:
        page = visit.ask(KeysServiceStub, "ListKeys", request)
        found += [key for key in page.keys if not key.withdrawn]
        if not page.next_page_token:
            return sorted(found, key=lambda key: (key.business, key.holder))
        request.page_token = page.next_page_token


def _here(visit: Visit) -> str:
    return "/business/keys" if visit.role == BUSINESS else "/keys"


@pages.get("/keys", (OPERATIONS,))
@pages.get("/business/keys", (BUSINESS,))
def _listed(visit: Visit) -> Response:
    own, keys = own_key(visit) if visit.role == BUSINESS else None, _keys(visit)
    return visit.page(
        "operations/keys.html", keys=keys[:LONG_LIST_MAX], count=len(keys), own=own, here=_here(visit), kinds=OUTLETS,
        currencies=currencies_in_use(visit), PREFIX=CONSOLE_KEY_PREFIX,
        may_change=own is None or keys_pb2.RIGHT_APPROVE in own.rights,
    )  # fmt: skip


@pages.post("/keys", (OPERATIONS,), back=_listed)
@pages.post("/business/keys", (BUSINESS,), back=_listed)
def _create(visit: Visit) -> Response:
    if visit.role == BUSINESS:
        own = own_key(visit)
        business, account = own.business, account_in_form(visit, own)
    else:
        kind = visit.text("kind") if visit.text("kind") in OUTLETS else ""
        business, _ = visit.needed("business").lower(), outlet_in_form(visit, kind)
        account = KeyAccount(kind=kind, number=visit.text("number").replace(" ", ""), currency=visit.currency.letters)
    rights = [right for right in keys_pb2.Right.values() if right in words.RIGHTS and visit.text(f"right-{right}")]
    if not rights:
        raise RefusedError(N_("Tick at least one right."))
    key = Key(
        key_id=str(uuid.UUID(bytes=visit.request_id, version=4)),
        business=business,
        holder=visit.needed("holder", 64),
        accounts=[account],
        rights=rights,
    )
    if visit.text("daily"):
        key.daily_max_minor[account.currency] = visit.amount_minor(
            "daily", CURRENCIES[account.currency], may_be_zero=True
        )
    return _put_with_secret(visit, key, 0)


@pages.post("/keys/{key}", (OPERATIONS,), back=_listed)
@pages.post("/business/keys/{key}", (BUSINESS,), back=_listed)
def _change(visit: Visit) -> Response:
    key = next((one for one in _keys(visit) if one.key_id == visit.in_path("key")), None)
    if key is None:
        raise not_found()
    facts = [(N_("Key"), key.key_id), (N_("Business"), key.business), (N_("Holder"), key.holder)]
    if visit.text("change") == "secret" and not key.key_id.startswith(CONSOLE_KEY_PREFIX):
        remark = N_("The old one works for a day after the new one is approved. If it has leaked, withdraw the key.")
        visit.confirm(N_("A new secret for this key?"), facts, _here(visit), remark=remark, asks_reason=True)
        return _put_with_secret(visit, key, _OVERLAP_S)
    visit.confirm(
        N_("Withdraw this key?"), facts, _here(visit), remark=N_("It ends at once, and for ever."), asks_reason=True
    )
    key.withdrawn = True
    _put(visit, keys_pb2.PutKeyRequest(key=key))
    visit.record("withdrew", "/keys", key.key_id)
    return visit.done(_here(visit), N_("The key is withdrawn."))


def _put_with_secret(visit: Visit, key: Key, overlap_s: int) -> Response:
    """A form that is sent again brings the same secret."""
    secret = secret_of(visit.login.key, visit.request_id)
    answer = _put(visit, keys_pb2.PutKeyRequest(key=key, secret=secret, former_secret_lifetime_s=overlap_s))
    visit.record("proposed", f"/proposals/{answer.proposal_id}", f"{key.business} {key.holder}")
    notice = N_("The secret of the key {key} is shown only now. It works once a second person has approved:")
    return visit.done(_here(visit), notice, secret=secret, key=key.key_id)


def _put(visit: Visit, request: keys_pb2.PutKeyRequest) -> keys_pb2.PutKeyResponse:
    if visit.role == BUSINESS:
        request.credential.CopyFrom(credential_of(visit))
    answer: keys_pb2.PutKeyResponse = visit.ask(KeysServiceStub, "PutKey", request)
    return answer
