"""Writes the messages that Kibubu sends. A payment's ID, in hexadecimal, is its MsgId, EndToEndId and TxId."""

from __future__ import annotations

import re
import secrets
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import NamedTuple

from kibubu.rails.v1 import rails_pb2 as pb

from connectors.adapter import amount_of
from connectors.iso20022.documents import leaf, serialise, tag
from connectors.provider_http import NotSentError
from kibubu_client.country_clock import clock_of

TRANSFER = "pacs.008.001.08"
ABSENT = ("", "NOTPROVIDED", "NONREF")  # how senders fill an identifier that they lack
_BIC = re.compile(r"[A-Z0-9]{4}[A-Z]{2}[A-Z0-9]{2}([A-Z0-9]{3})?")
_IBAN = re.compile(r"[A-Z]{2}[0-9]{2}[A-Z0-9]{11,30}")
_UETR = re.compile(r"[a-f0-9]{8}-[a-f0-9]{4}-4[a-f0-9]{3}-[89ab][a-f0-9]{3}-[a-f0-9]{12}")
_MEMBER_LENGTH_MAX, _ACCOUNT_LENGTH_MAX, _NAME_LENGTH_MAX = 35, 34, 140


class Original(NamedTuple):
    """The identifiers of a transfer, as a later message repeats them. Any of them may be empty."""

    message_id: str = ""
    version: str = ""
    end_to_end_id: str = ""
    transaction_id: str = ""
    uetr: str = ""
    sender_ids: tuple[tuple[str, str], ...] = ()  # each kind of ID of the payer's bank, and the ID

    @property
    def is_transfer(self) -> bool:
        """False if the message is about something else, such as our status request."""
        return self.version in ABSENT or self.version.lower().startswith("pacs.008")


class Status(NamedTuple):
    original: Original
    code: str  # such as ACSC or RJCT
    reason: str = ""  # such as AC01
    reference: str = ""  # that of the side that reports the status


class Holder(NamedTuple):
    """The answer to one name enquiry."""

    enquiry_id: str
    is_verified: bool
    name: str = ""
    reason: str = ""


def original_of(payment_id: bytes) -> Original:
    own = payment_id.hex()
    return Original(own, TRANSFER, own, own, str(uuid.UUID(bytes=payment_id, version=4)))


def new_id() -> str:
    """Return the ID of a message that moves no money. Its length differs from that of a payment's ID."""
    return secrets.token_hex(15)


def is_agent_id(text: str, *, uses_bic: bool) -> bool:
    return bool(_BIC.fullmatch(text)) if uses_bic else text.isprintable() and 0 < len(text) <= _MEMBER_LENGTH_MAX


@dataclass(frozen=True, slots=True)
class Writer:
    own_id: str
    partner_id: str
    uses_bic: bool = False
    settlement_method: str = "CLRG"

    def transfer(self, claim: pb.Claim, now: datetime) -> bytes:
        """Return a pacs.008. Raises NotSentError."""
        own, bank, amount = original_of(claim.payment_id), claim.bank, amount_of(claim)
        header = tag(
            "GrpHdr", _stamp(own.message_id, now), leaf("NbOfTxs", "1"),
            leaf("SttlmInf/SttlmMtd", self.settlement_method), self._parties(),
        )  # fmt: skip
        transaction = tag(
            "CdtTrfTxInf",
            tag(
                "PmtId", leaf("InstrId", claim.receipt), leaf("EndToEndId", own.end_to_end_id),
                leaf("TxId", own.transaction_id), leaf("UETR", own.uetr, len(own.uetr)),
            ),
            f'<IntrBkSttlmAmt Ccy="{claim.currency}">{amount:f}</IntrBkSttlmAmt>',
            leaf("IntrBkSttlmDt", now.astimezone(clock_of(claim.currency).zone).date().isoformat()),
            leaf("ChrgBr", "SLEV"),
            leaf("Dbtr/Nm", claim.sender.name, _NAME_LENGTH_MAX) or "<Dbtr/>",
            leaf("DbtrAcct/Id/Othr/Id", claim.sender.number, _ACCOUNT_LENGTH_MAX),
            self._agent("DbtrAgt", self.own_id),
            self._agent("CdtrAgt", bank.code),
            leaf("Cdtr/Nm", bank.name, _NAME_LENGTH_MAX) or "<Cdtr/>",
            _account("CdtrAcct/Id", bank.account),
            leaf("RmtInf/Ustrd", bank.note, _NAME_LENGTH_MAX),
        )  # fmt: skip
        return serialise(TRANSFER, "FIToFICstmrCdtTrf", header, transaction)

    def status_request(self, original: Original, now: datetime) -> bytes:
        """Return a pacs.028."""
        header = tag("GrpHdr", _stamp(new_id(), now), self._parties())
        return serialise("pacs.028.001.03", "FIToFIPmtStsReq", header, tag("TxInf", _identifiers(original)))

    def status_report(self, statuses: Sequence[Status], now: datetime) -> bytes:
        """Return a pacs.002."""
        header = tag("GrpHdr", _stamp(new_id(), now), self._parties())
        entries = (
            tag(
                "TxInfAndSts", _identifiers(one.original), leaf("TxSts", one.code),
                leaf("StsRsnInf/Rsn/Cd", one.reason), leaf("AcctSvcrRef", one.reference),
            )
            for one in statuses
        )  # fmt: skip
        return serialise("pacs.002.001.10", "FIToFIPmtStsRpt", header, *entries)

    def enquiry(self, enquiry_id: str, bank: pb.Destination, now: datetime) -> bytes:
        """Return an acmt.023. Raises NotSentError."""
        subject = tag("PtyAndAcctId", _account("Acct", bank.account), self._agent("Agt", bank.code))
        verification = tag("Vrfctn", leaf("Id", enquiry_id), subject)
        return serialise("acmt.023.001.02", "IdVrfctnReq", self._assignment(enquiry_id, now), verification)

    def holders(self, message_id: str, holders: Sequence[Holder], now: datetime) -> bytes:
        """Return the acmt.024 that answers a message."""
        reports = (
            tag(
                "Rpt", leaf("OrgnlId", one.enquiry_id), leaf("Vrfctn", str(one.is_verified).lower()),
                leaf("Rsn/Cd", one.reason), leaf("UpdtdPtyAndAcctId/Pty/Nm", one.name, _NAME_LENGTH_MAX),
            )
            for one in holders
        )  # fmt: skip
        start = self._assignment(new_id(), now), leaf("OrgnlAssgnmt/MsgId", message_id)
        return serialise("acmt.024.001.02", "IdVrfctnRpt", *start, *reports)

    def _assignment(self, message_id: str, now: datetime) -> str:
        parties = self._agent("Assgnr/Agt", self.own_id), self._agent("Assgne/Agt", self.partner_id)
        return tag("Assgnmt", _stamp(message_id, now), *parties)

    def _parties(self) -> str:
        return self._agent("InstgAgt", self.own_id) + self._agent("InstdAgt", self.partner_id)

    def _agent(self, path: str, agent_id: str) -> str:
        if not is_agent_id(agent_id.strip(), uses_bic=self.uses_bic):
            wanted = "a BIC" if self.uses_bic else "a member ID"
            raise NotSentError(f"the bank's code {agent_id!r} is not {wanted}", is_fault=False)
        return leaf(f"{path}/FinInstnId/{'BICFI' if self.uses_bic else 'ClrSysMmbId/MmbId'}", agent_id)


def _stamp(message_id: str, now: datetime) -> str:
    return leaf("MsgId", message_id) + leaf("CreDtTm", now.astimezone(UTC).isoformat(timespec="milliseconds"))


def _account(path: str, number: str) -> str:
    """An account number is never shortened, because the rest could be another person's account."""
    if not (number.strip() and number.isprintable() and len(number) <= _ACCOUNT_LENGTH_MAX):
        raise NotSentError(f"an account number has 1 to {_ACCOUNT_LENGTH_MAX} characters", is_fault=False)
    return leaf(f"{path}/IBAN" if _IBAN.fullmatch(number) else f"{path}/Othr/Id", number)


def _identifiers(original: Original) -> str:
    group = leaf("OrgnlMsgId", original.message_id), leaf("OrgnlMsgNmId", original.version)
    return (
        (tag("OrgnlGrpInf", *group) if all(group) else "")
        + leaf("OrgnlEndToEndId", original.end_to_end_id)
        + leaf("OrgnlTxId", original.transaction_id)
        + (tag("OrgnlUETR", original.uetr) if _UETR.fullmatch(original.uetr) else "")
    )
