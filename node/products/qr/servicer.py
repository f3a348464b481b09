"""The gRPC service that makes QR codes."""

from __future__ import annotations

from typing import Any

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ
from kibubu.qr.v1 import qr_pb2 as pb
from kibubu.qr.v1 import qr_pb2_grpc

from kibubu_client.currencies import CURRENCIES
from node.ledger.columns import Column
from node.ledger.tiers import NS
from node.payments.kinds import BUSINESS_KEYS
from node.products.qr import rules
from node.products.qr.terms import EXPIRE_S_MAX, needed_terms
from node.service import sources
from node.service.accounts.status import SHUT
from node.service.operations import parties
from node.service.operations.refusals import RefusedError
from node.service.product import ProductServicer
from node.service.rpc.auth import role_of
from node.service.rpc.roles import OPERATIONS

AMOUNT_UNITS_MAX = 999_999_999  # with its decimals, the amount fits the 13 characters of tag 54
WITHOUT_KEY = frozenset({"operator", OPERATIONS})


class QrServicer(ProductServicer, qr_pb2_grpc.QrServiceServicer):
    async def GetQrCode(self, request: pb.GetQrCodeRequest, context: Any) -> pb.GetQrCodeResponse:
        await self._barrier()
        is_staff = role_of(context.auth_context()) in WITHOUT_KEY and not request.HasField("credential")
        try:
            return self._code(request, self._any_outlet(request) if is_staff else self._own_account(request))
        except RefusedError as error:
            return pb.GetQrCodeResponse(refusal=error.refusal)

    def _own_account(self, request: pb.GetQrCodeRequest) -> common.Party:
        key = parties.key_of(self._parts.keys, request.credential)
        parties.require(key, RIGHT_COLLECT, *(() if request.amount_minor else (RIGHT_READ,)))
        return parties.require_own_account(self._view, key, request.account, request.currency, "account")

    def _any_outlet(self, request: pb.GetQrCodeRequest) -> common.Party:
        if request.amount_minor:
            raise RefusedError(common.REASON_FORBIDDEN, "amount_minor", "a dynamic code needs the business's API key")
        kind, number, currency = request.account.kind, request.account.number, CURRENCIES.get(request.currency)
        account = currency and kind in BUSINESS_KEYS and self._view.parties.account(currency.number, kind, number)
        if not account:
            raise RefusedError(common.REASON_NOT_FOUND, "account", "there is no such till, paybill or agent")
        return common.Party(kind=kind, number=number, name=self._view.parties.name_of(account), account_number=account)

    def _code(self, request: pb.GetQrCodeRequest, payee: common.Party) -> pb.GetQrCodeResponse:
        view = self._view
        terms = needed_terms(view, request.currency)
        _check(request)
        if view.store.columns[payee.account_number, Column.FLAGS] & SHUT:
            raise RefusedError(common.REASON_PAYEE_NOT_ACTIVE, "account", "the account is frozen or closed")
        code = rules.Code(terms.currency, payee.kind, payee.number, request.reference)
        if request.amount_minor:
            code = code._replace(
                amount_minor=request.amount_minor, serial=sources.random_bytes(rules.SERIAL_BYTES).hex(),
                expire_time_s=view.time_ns() // NS + (request.expire_s or terms.expire_s),
            )  # fmt: skip
            code = code._replace(signature=rules.signature_of(code, payee.account_number, view.key_ring.current))
        return pb.GetQrCodeResponse(
            code=rules.write_code(code, payee.name, terms), payee=payee, expire_time_ns=code.expire_time_s * NS,
            ussd_code=terms.ussd_code, has_payer_app=bool(terms.payer_apps),
            menu_key=terms.menu_keys(payee.kind)[0], submenu_keys=terms.menu_keys(payee.kind)[1:],
        )  # fmt: skip


def _check(request: pb.GetQrCodeRequest) -> None:
    reference, length_max = request.reference, rules.REFERENCE_CHARACTERS_MAX
    if len(reference) > length_max or not (reference.isascii() and reference.isprintable()):
        raise RefusedError(
            common.REASON_INVALID, "reference", f"must be at most {length_max} printable ASCII characters"
        )
    if reference == rules.ASK_PAYER:
        raise RefusedError(common.REASON_INVALID, "reference", f"must not be {reference}, which stands for none")
    if not 0 <= request.amount_minor <= AMOUNT_UNITS_MAX * CURRENCIES[request.currency].minor_per_unit:
        raise RefusedError(common.REASON_INVALID, "amount_minor", f"must be from 0 to {AMOUNT_UNITS_MAX:,} whole units")
    if request.expire_s > EXPIRE_S_MAX:
        raise RefusedError(common.REASON_INVALID, "expire_s", f"must be at most {EXPIRE_S_MAX}")
    if request.expire_s and not request.amount_minor:
        raise RefusedError(common.REASON_INVALID, "expire_s", "needs an amount, because a static code never expires")
