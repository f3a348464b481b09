"""The ISO 20022 messages that Kibubu writes match their schemas, and its readers survive any input."""

from __future__ import annotations

import os
import random
import re
from datetime import UTC, datetime
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import xmlschema
from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.staff.v1 import staff_pb2

from connectors.adapters.iso20022 import Iso20022, Iso20022Table
from connectors.iso20022 import reading
from connectors.iso20022.documents import DEPTH_MAX, DOCUMENT_BYTES_MAX, ELEMENTS_MAX, MessageError, parse
from connectors.iso20022.reading import read_deposits
from connectors.iso20022.writing import Holder, Original, Status, Writer, original_of
from connectors.provider_http import Answer, NotSentError
from connectors.simulator import bank
from connectors.simulator.bank import BANK_ID, KIBUBU_ID, TRUST_ACCOUNT
from kibubu_shared.process.config import ConfigError

SCHEMAS_VARIABLE = "KIBUBU_SCHEMAS"
NOW, OWN = datetime(2027, 1, 1, 22, tzinfo=UTC), original_of(bytes(range(16)))
CLAIM = pb.Claim(payment_id=bytes(range(16)), amount_minor=5_000, currency="KES")
WRITER = Writer(BANK_ID, KIBUBU_ID)
TABLE = Iso20022Table(url="http://127.0.0.1", own_id=KIBUBU_ID, partner_id=BANK_ID, trust_accounts=(TRUST_ACCOUNT,))
TEXTS = ["", " ", "Ngũgĩ & <Sons>", "\x00\x0b\ufffe]]>", "x" * 300, "NOTPROVIDED", "-1", "1e9", "0.001", "٣", "true"]


def detail(amount: str, text: str, references: str = "") -> str:
    remittance = f"<RmtInf><Ustrd>{text}</Ustrd></RmtInf>"
    return f'<TxDtls><Refs>{references}</Refs><Amt Ccy="KES">{amount}</Amt>{remittance}</TxDtls>'


def entry(reference: str, amount: str, *details: str) -> str:
    return (
        f'<Ntry><Amt Ccy="KES">{amount}</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts><Cd>BOOK</Cd></Sts>'
        f"<AcctSvcrRef>{reference}</AcctSvcrRef><NtryDtls>{''.join(details)}</NtryDtls></Ntry>"
    )


def notification(*entries: str, account: str = TRUST_ACCOUNT) -> bytes:
    return (
        '<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.054.001.08"><BkToCstmrDbtCdtNtfctn><Ntfctn>'
        f"<Acct><Id><Othr><Id>{account}</Id></Othr></Id></Acct>{''.join(entries)}"
        "</Ntfctn></BkToCstmrDbtCdtNtfctn></Document>"
    ).encode()


def _reasons(codes: str) -> str:
    return "".join(f"<StsRsnInf><Rsn><Cd>{one}</Cd></Rsn></StsRsnInf>" for one in codes.split())


def _named(message_id: str) -> str:
    return f"<OrgnlMsgId>{message_id}</OrgnlMsgId><OrgnlMsgNmId>pacs.008.001.08</OrgnlMsgNmId>"


def group_status(message_id: str, code: str, reasons: str = "") -> str:
    return f"<OrgnlGrpInfAndSts>{_named(message_id)}<GrpSts>{code}</GrpSts>{_reasons(reasons)}</OrgnlGrpInfAndSts>"


def report_of(groups: str, key: str, reasons: str) -> bytes:
    """Return a pacs.002 with these groups, which rejects the transfer whose IDs are `key`."""
    return f"""<Document xmlns="urn:iso:std:iso:20022:tech:xsd:pacs.002.001.10"><FIToFIPmtStsRpt>
        <GrpHdr><MsgId>M</MsgId><CreDtTm>2027-01-01T00:00:00Z</CreDtTm></GrpHdr>{groups}
        <TxInfAndSts><OrgnlGrpInf>{_named(key)}</OrgnlGrpInf><OrgnlTxId>{key}</OrgnlTxId><TxSts>RJCT</TxSts>
        {_reasons(reasons)}</TxInfAndSts></FIToFIPmtStsRpt></Document>""".encode()


def reversal_of(key: str, amount: str) -> bytes:
    """A pacs.007 has the shape of a pacs.004."""
    returned = bank.returned(key, amount).replace(b"pacs.004", b"pacs.007").replace(b"PmtRtr", b"FIToFIPmtRvsl")
    return returned.replace(b"Rtrd", b"Rvsd").replace(b"Rtr", b"Rvsl")


SAMPLES = {
    "pacs.007": reversal_of(OWN.message_id, "KES 50.00"),
    "pacs.008": bank.transfer(bytes(16), "0712000002", 5_000, "KES"),
    "pacs.002": WRITER.status_report([Status(OWN, "RJCT", "AC01")], NOW),
    "pacs.028": WRITER.status_request(OWN, NOW),
    "pacs.004": bank.returned(OWN.message_id, "KES 50.00"),
    "acmt.023": WRITER.enquiry("e1", pb.Destination(code=KIBUBU_ID, account="0712000002"), NOW),
    "acmt.024": WRITER.holders("m1", [Holder("e1", is_verified=True, name="Holder")], NOW),
    "camt.054": notification(entry("B1", "30", detail("10", "123456"), detail("20", "rent"))),
}


class AgreeableLeader:
    """Answers every call with success, and keeps the money that it is asked to move."""

    def __init__(self) -> None:
        self.moved: list[Any] = []

    async def report(self, report: pb.Report) -> int:
        self.moved.append(report)
        return pb.STATE_SETTLED

    async def receive(self, incoming: pb.Incoming) -> pb.Received:
        assert incoming.amount_minor > 0
        assert incoming.reference
        self.moved.append(incoming)
        return pb.Received(result=pb.INCOMING_RESULT_CREDITED, receipt="R1")

    async def get_received(self, reference: str, identifiers: Any = None) -> pb.Received:
        return pb.Received()

    async def amend(self, amendment: pb.Amendment) -> pb.Received:
        self.moved.append(amendment)
        return pb.Received()

    async def request_query(self, query: pb.QueryRequest) -> bool:
        return True

    async def find_customer(self, msisdn: str) -> pb.FindCustomerResponse:
        return pb.FindCustomerResponse(status_name="ok" if msisdn.isdigit() else "payee_not_found", name="A & B")


@cache
def _schema(version: str) -> xmlschema.XMLSchema:
    folder = Path(os.environ.get(SCHEMAS_VARIABLE) or Path(__file__).parents[3] / "shared/reference/schemas")
    if not folder.is_dir():
        pytest.skip(f"{SCHEMAS_VARIABLE} names no folder with ISO's schemas, such as iso20022/{version}.xsd")
    return xmlschema.XMLSchema(folder / "iso20022" / f"{version}.xsd")


def validate(message: bytes) -> str:
    version = parse(message).version
    _schema(version).validate(message.decode())
    return version


def mutations(sample: bytes, chance: random.Random, count: int) -> list[bytes]:
    """Return copies with changed texts, with removed or repeated elements, and with damaged bytes."""
    found = []
    for _ in range(count):
        text = sample.decode()
        for _ in range(chance.randrange(3)):
            start = chance.choice([*re.finditer(r"<(\w+)[^>]*>", text)])
            end = text.find(closing := f"</{start[1]}>", start.end()) + len(closing)
            element = text[start.start() : end]
            changed = start[0] + chance.choice(TEXTS).replace("&", "&amp;").replace("<", "&lt;") + closing
            text = text[: start.start()] + chance.choice(["<X/>", element * 2, changed, changed]) + text[end:]
        body = bytearray(text.encode())
        if chance.random() < 0.1:
            body[chance.randrange(len(body))] = chance.randrange(256)
        found.append(bytes(body))
    return found


async def test_every_message_that_is_sent_matches_its_schema() -> None:
    chance, versions = random.Random(1), set()
    for number in range(40):
        uses_bic = bool(number % 2)
        writer = Writer("KIBUKENA", "BANKKENAXXX", uses_bic, chance.choice(["CLRG", "INDA", "INGA"]))
        account = chance.choice(["0100200300", "GB82WEST12345698765432", "<&>" * 11])
        claim = pb.Claim(
            payment_id=chance.randbytes(16), amount_minor=chance.choice([1, 100, 10**15]), receipt=chance.choice(TEXTS),
            currency=chance.choice(["KES", "UGX"]),
            sender={"name": chance.choice(TEXTS), "number": chance.choice(TEXTS)},
            bank={"code": "FRSTNGLA", "account": account, "name": chance.choice(TEXTS), "note": chance.choice(TEXTS)},
        )  # fmt: skip
        request = writer.status_request(original_of(claim.payment_id), NOW)
        versions |= {*map(validate, (writer.transfer(claim, NOW), writer.enquiry("e", claim.bank, NOW), request))}
    adapter = Iso20022(None, AgreeableLeader(), TABLE)
    for kind in ("pacs.008", "pacs.028", "acmt.023"):
        for body in mutations(SAMPLES[kind], chance, 60):
            try:
                reply = await adapter.handle(body)
            except MessageError:
                continue
            versions.add(validate(reply))
    versions |= {validate(SAMPLES["pacs.004"]), validate(bank.deposit("D1", "TILL 1", 100, "KES"))}
    assert {version[:8] for version in versions} == {*SAMPLES} - {"pacs.007"}


async def test_an_operator_in_senegal_exchanges_whole_francs(as_operator: Any) -> None:
    as_operator(country="SN")
    adapter = Iso20022(None, leader := AgreeableLeader(), TABLE)
    messages = bank.transfer(bytes(16), "770000001", 125_500, "XOF"), bank.deposit("D1", "TILL 1", 125_500, "XOF")
    for message in messages:
        assert b'Ccy="XOF">125500<' in message
        await adapter.handle(message)
    assert [(one.currency, one.amount_minor) for one in leader.moved] == [("XOF", 125_500)] * 2
    assert [validate(one)[:8] for one in messages] == ["pacs.008", "camt.054"]


def test_the_schema_check_finds_a_planted_fault() -> None:
    with pytest.raises(xmlschema.XMLSchemaValidationError):
        validate(SAMPLES["pacs.008"].replace(b"<ChrgBr>SLEV</ChrgBr>", b""))


@pytest.mark.parametrize(("code", "account"), [("16", "1"), ("FRSTNGLA", "1" * 35), ("FRSTNGLA", "1\x002")])
def test_an_unusable_destination_is_never_repaired(code: str, account: str) -> None:
    claim = pb.Claim(payment_id=bytes(16), currency="KES", bank={"code": code, "account": account})
    with pytest.raises(NotSentError):
        Writer("KIBUKENA", "BANKKENA", uses_bic=True).transfer(claim, NOW)


@pytest.mark.parametrize("kind", SAMPLES)
async def test_any_message_is_carried_out_or_refused_before_it_moves_money(kind: str) -> None:
    refusals = 0
    for body in mutations(SAMPLES[kind], random.Random(kind), 400):
        leader = AgreeableLeader()
        try:
            await Iso20022(None, leader, TABLE).handle(body)
        except MessageError:
            refusals += 1
            assert leader.moved == []
        for one in leader.moved:
            if isinstance(one, pb.Report) and one.outcome != pb.OUTCOME_UNKNOWN:
                assert b"RJCT" in body or one.returned_minor == 5_000
            elif isinstance(one, pb.Incoming) and one.is_trust_deposit:
                assert all(word in body for word in (b"BOOK", b"CRDT", TRUST_ACCOUNT.encode()))
    assert 0 < refusals < 400


@pytest.mark.parametrize(
    ("status", "outcome"),
    [
        (Status(OWN, "ACCC"), "SETTLED"), (Status(OWN, "ACWP"), "ACCEPTED"), (Status(OWN, "RJCT", "AC01"), "FAILED"),
        (Status(OWN, "RJCT", "AM05"), "UNKNOWN"), (Status(OWN, "RJCT", "AB05"), "UNKNOWN"),
        (Status(OWN, ""), "UNKNOWN"),
        (Status(OWN._replace(version="pacs.028.001.03"), "RJCT"), "UNKNOWN"), (Status(OWN, "CANC"), "UNKNOWN"),
        (Status(OWN._replace(end_to_end_id="f" * 32), "RJCT"), "UNKNOWN"), (Status(Original(), "RJCT"), "UNKNOWN"),
        (Status(OWN._replace(message_id="m"), "ACSC"), "SETTLED"),
        (Status(OWN._replace(transaction_id="t"), "ACSC"), "UNKNOWN"),
        (Status(Original(end_to_end_id=OWN.end_to_end_id), "ACSC"), "SETTLED"),
    ],
)  # fmt: skip
def test_only_a_clear_status_of_this_transfer_ends_it(status: Status, outcome: str) -> None:
    body, adapter = WRITER.status_report([status], NOW), Iso20022(None, None, TABLE)
    assert pb.Outcome.Name(adapter.read_status(CLAIM, Answer(200, body)).outcome) == f"OUTCOME_{outcome}"
    assert adapter.read_status(CLAIM, Answer(500, body)).outcome == pb.OUTCOME_UNKNOWN


@pytest.mark.parametrize(("message_id", "outcome"), [(OWN.message_id, pb.OUTCOME_FAILED), ("1", pb.OUTCOME_UNKNOWN)])
def test_a_rejected_group_ends_only_its_own_transfer(message_id: str, outcome: int) -> None:
    body = (
        '<Envelope><AppHdr/><d:Document xmlns:d="urn:iso:std:iso:20022:tech:xsd:pacs.002.001.03"><d:FIToFIPmtStsRpt>'
        f"<d:OrgnlGrpInfAndSts><d:OrgnlMsgId>{message_id}</d:OrgnlMsgId><d:GrpSts>RJCT</d:GrpSts>"
        "</d:OrgnlGrpInfAndSts></d:FIToFIPmtStsRpt></d:Document></Envelope>"
    )
    assert Iso20022(None, None, TABLE).read_status(CLAIM, Answer(200, body.encode())).outcome == outcome


_TWO = detail("10", "a", "<AcctSvcrRef>P1</AcctSvcrRef>"), detail("20", "b", "<AcctSvcrRef>P2</AcctSvcrRef>")
_ONE = entry("E", "30", detail("30", "a"))


@pytest.mark.parametrize(
    ("text", "deposits", "debits"),
    [
        (entry("E", "30", *_TWO), [("P1", 1_000, "a"), ("P2", 2_000, "b")], 0),
        (entry("E", "20", _TWO[0], _TWO[0]), [("E/part 1", 1_000, "a"), ("E/part 2", 1_000, "a")], 0),
        (entry("E", "29", *_TWO), [("E", 2_900, "")], 0),
        (entry("E", "30", _TWO[0]), [("E", 3_000, "")], 0),
        (entry("E", "30", "<Btch><NbOfTxs>2</NbOfTxs></Btch>", detail("30", "a")), [("E", 3_000, "")], 0),
        (_ONE.replace("<Cd>BOOK</Cd>", "BOOK"), [("E", 3_000, "a")], 0),
        (_ONE.replace("BOOK", "PDNG"), [], 0),
        (_ONE.replace("CRDT", "DBIT"), [], 1),
        (entry("E", "0.00"), [], 0),
    ],
)
def test_only_booked_credits_are_deposits(text: str, deposits: list, debits: int) -> None:
    found, debits_found = read_deposits(parse(notification(text)), ["0100-200-300"])
    assert [(one.reference, one.amount_minor, one.payee) for one, *_ in found] == deposits
    assert len(debits_found) == debits


@pytest.mark.parametrize("field", ["Amt", "BookgDt", "ValDt"])
def test_an_unreadable_entry_is_named(field: str) -> None:
    bad = _ONE.replace("<Ntry>", f"<Ntry><{field}><Dt>soon</Dt></{field}>")
    with pytest.raises(MessageError, match=f"Ntry 2, {field}"):
        read_deposits(parse(notification(_ONE, bad)), [TRUST_ACCOUNT])


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (b'<!DOCTYPE a [<!ENTITY b "c"><!ENTITY d "&b;&b;">]><a>&d;</a>', "DOCTYPE"),
        ('<!DOCTYPE a [<!ENTITY b SYSTEM "no-such-file">]><a>&b;</a>'.encode("utf-16"), "DOCTYPE"),
        (b"<a>&b;</a>", "undefined entity"),
        (b"<a>" * (DEPTH_MAX + 1), "levels"),
        (b"<a>" + b"<b/>" * ELEMENTS_MAX, "elements"),
        (SAMPLES["pacs.008"].ljust(DOCUMENT_BYTES_MAX + 1), "bytes"),
        (b'<?xml version="1.0" encoding="shift_jis"?><a/>', "UTF-8"),
        (b"<a>" + SAMPLES["camt.054"] * 2 + b"</a>", "one ISO 20022 Document"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_hostile_xml_is_refused(body: bytes, message: str) -> None:
    with pytest.raises(MessageError, match=message):
        parse(body)


@pytest.mark.parametrize(
    "namespace",
    ["urn:swift:xsd:pacs.008.001.08", "http://ch.example/de/pacs.008.001.02.ch.02", "https://br.example/pacs.008/1.13"],
)
def test_a_document_is_read_in_a_deep_envelope_and_a_national_namespace(namespace: str) -> None:
    inner = SAMPLES["pacs.008"].decode().partition("?>")[2]
    national = inner.replace("urn:iso:std:iso:20022:tech:xsd:pacs.008.001.08", namespace)
    national = national.replace("</CdtTrfTxInf>", f"</CdtTrfTxInf><SplmtryData><Envlp>{inner}</Envlp></SplmtryData>")
    document = parse(f"<Envelope><Body><DataPDU><AppHdr/>{national}</DataPDU></Body></Envelope>".encode())
    assert (document.kind, [one.incoming.amount_minor for one in reading.read_transfers(document)]) == (
        "pacs.008",
        [5_000],
    )


@pytest.mark.parametrize(
    ("groups", "reason"),
    [
        (group_status("A", "RJCT", "DU01 AC01"), "AC01 DU01"), (group_status("A", "PART", "AM05"), "AC01"),
        (group_status("replaced", "RJCT", "DU01"), "AC01 DU01"),
        (group_status("NOTPROVIDED", "RJCT", "DU01"), "AC01 DU01"),
        (group_status("A", "PART") + group_status("A", "RJCT", "DU01"), "AC01"),
        (group_status("A", "PART") + group_status("B", "RJCT", "DU01"), "AC01"),
        (group_status("A", "RJCT", "DU01") + group_status("NOTPROVIDED", "ACSC"), "AC01 DU01"),
    ],
)  # fmt: skip
def test_a_transaction_with_a_reason_gets_only_that_of_its_own_rejected_group(groups: str, reason: str) -> None:
    (status,) = reading.read_statuses(parse(report_of(groups, "A", "AC01")))
    assert status.reason == reason


def test_a_transaction_without_a_reason_gets_that_of_the_only_group() -> None:
    (status,) = reading.read_statuses(parse(report_of(group_status("replaced", "RJCT", "DU01"), "A", "")))
    assert status.reason == "DU01"


def test_our_transfer_is_matched_to_its_group_by_its_transaction_id() -> None:
    groups = group_status("B", "ACSC") + group_status(key := "7a" * 16, "RJCT", "DU01")
    message = re.sub(rb"<OrgnlGrpInf>.*?</OrgnlGrpInf>", b"", report_of(groups, key, ""))
    assert [one.reason for one in reading.read_statuses(parse(message))] == ["DU01"]


def test_too_many_reasons_are_refused() -> None:
    with pytest.raises(MessageError, match="StsRsnInf: must occur 0 to 100 times"):
        reading.read_statuses(parse(report_of("", "A", "AC01 " * (reading.REASONS_MAX + 1))))


def test_too_many_entries_are_refused() -> None:
    with pytest.raises(MessageError, match="TxInfAndSts: must occur 0 to"):
        reading.read_statuses(parse(WRITER.status_report([Status(OWN, "ACCC")] * (reading.ENTRIES_MAX + 1), NOW)))
    with pytest.raises(MessageError, match="at most"):
        read_deposits(parse(notification(entry("E", "1") * (reading.ENTRIES_MAX + 1))), [TRUST_ACCOUNT])


@pytest.mark.parametrize(
    ("changes", "message"),
    [({"url": "https://bank.invalid"}, "tls: needs cert"), ({"uses_bic": True}, "must be a BIC")],
)
def test_a_mistake_in_the_settings_is_refused(changes: dict[str, Any], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        Iso20022Table(**{"url": TABLE.url, "own_id": KIBUBU_ID, "partner_id": BANK_ID} | changes).load("bank")


def test_deposits_whose_bank_reference_is_a_placeholder_are_distinct_and_held():
    entries = entry("N/A", "7", detail("7", "123456")), entry("0", "14", *[detail("7", "123456")] * 2)
    deposits, _ = read_deposits(parse(notification(*entries, *entries)), [TRUST_ACCOUNT])
    assert len({one.incoming.reference for one in deposits}) == 6
    assert {one.incoming.bank_line.doubt for one in deposits} == {staff_pb2.DOUBT_NO_BANK_REFERENCE}
