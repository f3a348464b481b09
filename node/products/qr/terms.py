"""The dated `qr` document, which identifies the operator in its codes and says what a poster shows."""

from __future__ import annotations

from typing import Annotated

from kibubu.business.v1.common_pb2 import REASON_CURRENCY_NOT_SUPPORTED
from kibubu.raft.v1 import raft_pb2
from msgspec import Meta

from node.ledger.ruleset import ATOMIC_GROUPS
from node.payments.document_rules import parse_toml
from node.payments.tariff_changes import Changes
from node.service.api_keys.keys import BUSINESS_FORM
from node.service.operations.refusals import RefusedError
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.dated import Dated, DatedSetting
from node.service.settings.documents import DocumentChanges

EXPIRE_S_MAX = 30 * 86_400
_Identifier = Annotated[str, Meta(pattern=r"\A[A-Za-z0-9][A-Za-z0-9.-]{0,31}\Z")]
PAYER_APPS_MAX = 100
_Key = Annotated[int, Meta(ge=1, le=97)]
_MenuKey = _Key | Annotated[tuple[_Key, ...], Meta(min_length=1, max_length=4)]  # a list leads through submenus


class Terms(Dated, frozen=True, kw_only=True, forbid_unknown_fields=True):
    scheme: _Identifier
    operator_id: _Identifier
    country: Annotated[str, Meta(pattern=r"\A[A-Z]{2}\Z")]
    city: Annotated[str, Meta(pattern=r"\A[!-~][ -~]{0,14}\Z")]
    ussd_code: Annotated[str, Meta(pattern=r"\A\*[0-9][0-9*]{0,20}#\Z")]
    merchant_category: Annotated[str, Meta(pattern=r"\A[0-9]{4}\Z")] = "0000"
    expire_s: Annotated[int, Meta(ge=1, le=EXPIRE_S_MAX)] = 900
    till_key: _MenuKey = 2
    paybill_key: _MenuKey = 3
    agent_key: _MenuKey = 7
    payer_apps: Annotated[tuple[str, ...], Meta(max_length=PAYER_APPS_MAX)] = ()  # businesses that may pay any code

    def menu_keys(self, kind: str) -> tuple[int, ...]:
        keys = {"till": self.till_key, "paybill": self.paybill_key, "agent": self.agent_key}[kind]
        return keys if isinstance(keys, tuple) else (keys,)


def _check(terms: Terms) -> None:
    if len({terms.menu_keys(kind) for kind in ("till", "paybill", "agent")}) < 3:
        raise ValueError("till_key, paybill_key and agent_key: must all be different")
    if not all(map(BUSINESS_FORM.fullmatch, terms.payer_apps)):
        raise ValueError("payer_apps: each must be the name of a business, as in its API keys")


QR = RecordType("qr", TEXT_KEY, BYTES)
TERMS = DatedSetting(QR, Terms, _check)


def terms_now(view: LedgerView, currency: str) -> Terms | None:
    return view.cached(TERMS).in_force(currency, view.time_ns())


def needed_terms(view: LedgerView, currency: str) -> Terms:
    if (terms := terms_now(view, currency)) is None:
        sentence = "the operator does not offer QR codes in this currency"
        raise RefusedError(REASON_CURRENCY_NOT_SUPPORTED, "currency", sentence)
    return terms


def describe_change(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    """Compare the terms with those that they replace."""
    terms, changes = TERMS.parse(put.body), Changes()
    for name, value in parse_toml(put.body).items():
        if isinstance(value, list) and present.store.rules < ATOMIC_GROUPS:  # Release 0.3.0 has no list here.
            raise ValueError(f"{name}: a node still runs an older release; upgrade all nodes first")
    before = TERMS(present.store).in_force(terms.currency, terms.effective_ns)
    for name in Terms.__struct_fields__:
        if name not in Dated.__struct_fields__ and (old := getattr(before, name, "none")) != getattr(terms, name):
            changes.add(f"{name}: {old} -> {getattr(terms, name)}")
    if before is not None and (before.scheme, before.operator_id) != (terms.scheme, terms.operator_id):
        changes.add("every code that has already been printed will be refused")
    return changes
