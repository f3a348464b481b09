"""Implements GSMA accounts: customer registration, names, status, balances and identity verification."""

from __future__ import annotations

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.operations_pb2 import Operation, Order
from kibubu.customers.v1.customers_pb2 import Identity

from api_edge.amounts import amount_text
from api_edge.dialect_interface import Response, json_response, non_empty
from api_edge.dialects.gsma import formats
from api_edge.dialects.gsma.call import Call
from api_edge.dialects.gsma.interface import Json
from api_edge.dialects.gsma.readers import named_reader
from api_edge.dialects.gsma.states import GsmaContext, context_of, echo_of, has_failed
from api_edge.fields import time_text

IDENTITY_ID = "1"  # an account has one holder
_ID_KINDS = {
    "nationalidcard": "national_id", "nationalregistration": "national_id", "passport": "passport",
    "alienregistration": "alien_id", "votersid": "voter_card", "drivinglicence": "driving_licence",
}  # fmt: skip
_STATUSES = {
    pb.ACCOUNT_STATUS_OPEN: ("available", ""),
    pb.ACCOUNT_STATUS_FROZEN: ("unavailable", "frozen"),
    pb.ACCOUNT_STATUS_CLOSED: ("unregistered", "closed"),
    pb.ACCOUNT_STATUS_REGISTERED: ("unavailable", "waits for its first PIN"),
    pb.ACCOUNT_STATUS_UNSPECIFIED: ("unregistered", ""),
}
_NEW_STATUSES = {
    "available": pb.ACCOUNT_STATUS_OPEN,
    "unavailable": pb.ACCOUNT_STATUS_FROZEN,
    "unregistered": pb.ACCOUNT_STATUS_CLOSED,
}
_ID_CHECKS = {"verified": pb.ID_CHECK_VERIFIED, "unverified": pb.ID_CHECK_UNVERIFIED, "rejected": pb.ID_CHECK_REJECTED}
_ID_CHECK_NAMES = {check: name for name, check in _ID_CHECKS.items()}
_ACCOUNT_CHANGES = {name: named_reader(name) for name in ("accountStatus", "accountSubStatus")}
_IDENTITY_MEMBERS = ("identityStatus", "kycVerificationStatus", "kycVerificationEntity", "kycLevel")
_IDENTITY_CHANGES = {name: named_reader(name) for name in _IDENTITY_MEMBERS}


async def create_account(call: Call) -> Response:
    """Register a customer, with an agent's key"""
    kyc = call.body["identity"][0]["identityKyc"]
    msisdn = formats.value_of(call.body.get("accountIdentifiers", ()), "msisdn") or kyc.get("contactPhone", "")
    context = GsmaContext(resource="account", echo=echo_of(call.body), reference=f"msisdn@{msisdn}")
    return await call.accept(context, lambda: _registration(call.body, msisdn))


async def get_account(call: Call) -> Response:
    """Get an account, with the details that the key may see"""
    if operation_id := formats.operation_id_of(formats.value_of(call.identifiers, "msisdn")):
        operation = await call.find(operation_id=operation_id)
        if operation is None or not has_failed(operation) or "identity" not in context_of(operation).echo:
            raise formats.unknown("accountId")
        return json_response(200, _account_object(pb.Account(), context_of(operation).echo))
    account = await call.account()
    operation = await call.find(operation_id=account.operation_id) if account.operation_id else None
    return json_response(200, _account_object(account, {} if operation is None else context_of(operation).echo))


async def update_account(call: Call) -> Response:
    """Change accountStatus or accountSubStatus"""
    return await _change(call, call.changes(_ACCOUNT_CHANGES))


async def update_identity(call: Call) -> Response:
    """Change identityStatus, kycVerificationStatus, kycVerificationEntity or kycLevel"""
    if call.parameters["identityId"] != IDENTITY_ID:
        raise formats.unknown("identityId")
    return await _change(call, call.changes(_IDENTITY_CHANGES))


async def get_status(call: Call) -> Response:
    """Get whether an account can pay and be paid"""
    return json_response(200, _status(await call.account(), "subStatus"))


async def get_name(call: Call) -> Response:
    """Get the name of an account's holder, also at a bank, a biller or another provider"""
    outside = formats.payee_of(call.identifiers, "accountId")
    return json_response(200, {"name": _name(await call.account(outside if outside.institution else None))})


async def get_balance(call: Call) -> Response:
    """Get the balance of one of the key's accounts, or of a customer who has allowed it"""
    account = await call.account(needs_balance=True)
    return json_response(200, {"accountStatus": _STATUSES[account.status][0], **_balances(account)})


def _registration(body: Json, msisdn: str) -> Order:
    if len(body["identity"]) > 1:
        raise formats.malformed("identity", "must have one item: an account has one holder", "lengthError")
    holder = body["identity"][0]
    if holder.get("kycVerificationStatus", "verified") != "verified":
        rule = "must be verified: an agent may register only customers whose ID it has checked"
        raise formats.refused(common.REASON_WRONG_STATE, "identity[0].kycVerificationStatus", rule)
    kyc = holder["identityKyc"]
    if not kyc.get("idDocument"):
        raise formats.absent(formats.ERROR_FIELDS["id_kind"])
    document = next((one for one in kyc["idDocument"] if one["idType"] in _ID_KINDS), None)
    if document is None:
        rule = f"must have one of {', '.join(_ID_KINDS)}"
        raise formats.refused(
            common.REASON_NOT_ALLOWED, formats.ERROR_FIELDS["id_kind"], rule, "idDocumentNotSupported"
        )
    names = kyc.get("subjectName", {})
    name = names.get("fullName") or " ".join(filter(None, map(names.get, ("firstName", "middleName", "lastName"))))
    identity = Identity(
        id_kind=_ID_KINDS[document["idType"]], id_number=document.get("idNumber"), birth_date=kyc.get("dateOfBirth")
    )
    return Order(register_customer=pb.RegisterCustomer(msisdn=msisdn, name=name, identity=identity))


async def _change(call: Call, changes: Json) -> Response:
    change = pb.ChangeAccount(
        account=call.party,
        status=_NEW_STATUSES.get(changes.get("accountStatus", ""), pb.ACCOUNT_STATUS_UNSPECIFIED),
        status_note=changes.get("accountSubStatus"),
        id_check=_ID_CHECKS.get(changes.get("kycVerificationStatus", ""), pb.ID_CHECK_UNSPECIFIED),
        checked_by=changes.get("kycVerificationEntity"),
        tier=changes.get("kycLevel"),
        holder_note=changes.get("identityStatus"),
    )
    context = GsmaContext(resource="account", reference=call.account_id, is_patch=True)
    return await call.accept(context, lambda: Order(change_account=change))


def registered_account(operation: Operation) -> Json:
    return _account_object(operation.account, context_of(operation).echo)


def _account_object(account: pb.Account, echo: Json) -> Json:
    """Build the GSMA account object. `echo` is the registration request, if this business registered the account."""
    identifiers = None if account.party.number else echo.get("accountIdentifiers")
    return {
        **echo,
        "accountIdentifiers": identifiers or formats.identifiers_of(account.party),
        "identity": [_identity(account, echo.get("identity", [{}])[0])],
        **_status(account, "accountSubStatus"),
        **_balances(account),
        **non_empty(creationDate=account.create_time_ns and time_text(account.create_time_ns)),
    }


def _identity(account: pb.Account, echo: Json) -> Json:
    holder = account.holder
    return {
        "identityId": IDENTITY_ID,
        "identityType": "individual",
        "accountRelationship": "accountholder",
        "identityKyc": echo.get("identityKyc") or {"subjectName": _name(account)},
        **({"kycLevel": holder.tier} if account.HasField("holder") else {}),
        **non_empty(
            identityStatus=holder.note,
            kycVerificationStatus=_ID_CHECK_NAMES.get(holder.id_check),
            kycVerificationEntity=holder.checked_by or echo.get("kycVerificationEntity"),
            customData=echo.get("customData"),
        ),
    }


def _name(account: pb.Account) -> Json:
    names = account.name.split()
    if account.party.kind != "msisdn" or len(names) < 2:
        return non_empty(fullName=account.name)
    return non_empty(fullName=account.name, firstName=names[0], middleName=" ".join(names[1:-1]), lastName=names[-1])


def _status(account: pb.Account, note_field: str) -> Json:
    status, note = _STATUSES[account.status]
    return non_empty(accountStatus=status, **{note_field: account.status_note or note})


def _balances(account: pb.Account) -> Json:
    if not account.HasField("balance"):
        return non_empty(currency=account.currency)
    return {
        "currentBalance": amount_text(account.balance.current_minor, account.currency),
        "availableBalance": amount_text(account.balance.available_minor, account.currency),
        "reservedBalance": amount_text(account.balance.reserved_minor, account.currency),
        "currency": account.currency,
    }
