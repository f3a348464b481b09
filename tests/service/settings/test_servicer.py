"""ConfigService over real gRPC and mutual TLS: what an operator puts is read back, and what is wrong is named."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from kibubu_client.currencies import CURRENCIES
from node.service.rpc.admission import Admission
from node.service.rpc.raft_waits import ReadBarrier
from node.service.settings.tariffs import TariffsInForce
from node.servicers.config import ConfigServicer
from node.storage.tariff_files import SAMPLE_FOLDER, load_tariffs
from tests.service.one_node import START_NS
from tests.service.served import ServedNode, running
from tests.service.taxed import TAXED, named, open_tax_accounts

SAMPLE = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
KEY = "KES/2023-07-29"


class Served(ServedNode):
    def __init__(self, folder: Path) -> None:
        super().__init__(folder, config_pb2_grpc.ConfigServiceStub)
        admission = Admission(self.node, self.metrics, leader_address=lambda: "")
        self.tariffs = TariffsInForce(self.node.store, load_tariffs())
        servicer = ConfigServicer(
            self.node.store, admission, ReadBarrier(self.node, lambda: ""), self.guard, self.tariffs, lambda: START_NS
        )
        self.serve(config_pb2_grpc.add_ConfigServiceServicer_to_server, servicer)


@pytest.fixture
async def served(tmp_path: Path) -> AsyncIterator[Served]:
    async with running(Served(tmp_path)) as made:
        yield made


def put(request_id: int, **fields: Any) -> config_pb2.PutDocumentRequest:
    fields = {"kind": "tariff", "body": SAMPLE, "author": "Amina"} | fields
    return config_pb2.PutDocumentRequest(request_id=request_id.to_bytes(16, "big"), **fields)


async def test_put_get_and_list(served: Served) -> None:
    stub = served.stub("operator")
    first = await stub.PutDocument(put(1))
    assert (first.status_name, first.version, first.key) == ("ok", 1, KEY)
    assert (await stub.PutDocument(put(1))).status_name == "exists"
    assert (await stub.PutDocument(put(2, body=SAMPLE + b"\n", key=KEY))).version == 2
    late = await stub.PutDocument(put(3, replaces_version=1))
    assert (late.status_name, late.version) == ("document_version_differs", 2)
    now = (await stub.GetDocument(config_pb2.GetDocumentRequest(kind="tariff", key=KEY))).document
    assert (now.version, now.body, now.author, now.body_bytes) == (2, SAMPLE + b"\n", "x", len(SAMPLE) + 1)
    before = await stub.GetDocument(config_pb2.GetDocumentRequest(kind="tariff", key=KEY, version=1, stale_ok=True))
    assert (before.document.body, before.document.position) == (SAMPLE, first.position)
    for missing in ({"version": 3}, {"key": "none"}, {"kind": "none"}):
        request = config_pb2.GetDocumentRequest(**({"kind": "tariff", "key": KEY} | missing))  # type: ignore[arg-type]
        assert not (await stub.GetDocument(request)).found
    listed = await stub.ListDocuments(config_pb2.ListDocumentsRequest(kind="tariff"))
    assert [(one.key, one.version, one.body) for one in listed.documents] == [(KEY, 2, b"")]
    assert listed.next_page_token == ""


async def test_lists_are_paged(served: Served) -> None:
    stub = served.stub("operator")
    for number, currency in enumerate(("KES", "TZS", "UGX"), 1):
        body = SAMPLE.replace(b'"KES"', f'"{currency}"'.encode())
        body = body.replace(b"ledger = 404", b"ledger = %d" % CURRENCIES[currency].number)
        await stub.PutDocument(put(number, body=body))
    for number in range(4, 7):
        await stub.PutDocument(put(number, body=SAMPLE + b"\n" * number))

    async def pages(**fields: Any) -> list[list[str]]:
        found, token = [], ""
        while not found or token:
            request = config_pb2.ListDocumentsRequest(kind="tariff", page_size=2, page_token=token, **fields)
            response = await stub.ListDocuments(request)
            found.append([f"{one.key[:3]}{one.version}" for one in response.documents])
            token = response.next_page_token
        return found

    assert await pages() == [["KES4", "TZS1"], ["UGX1"]]
    assert await pages(key=KEY) == [["KES4", "KES3"], ["KES2", "KES1"], []]


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"request_id": b"short"}, "request_id: must be 16 bytes, not 5"),
        ({"kind": "tarif"}, "kind: must be one of .*, not 'tarif'"),
        ({"body": bytes(65_537)}, "body: must be at most 65536 bytes, not 65537"),
        ({"body": b"currency ="}, "Invalid value"),
        ({"body": b"\xff"}, "utf-8"),
        ({"body": SAMPLE.replace(b"[101, 500, 7]", b"[102, 500, 7]")}, r"send_money.bands\[1\]: must begin at 101"),
        ({"key": "KES"}, "key: must be the tariff's currency and date, KES/2023-07-29, not KES"),
    ],
)
async def test_bad_documents_are_refused_and_nothing_is_written(
    served: Served, fields: dict[str, Any], reason: str
) -> None:
    request = put(1)
    for name, value in fields.items():
        setattr(request, name, value)
    with pytest.raises(grpc.aio.AioRpcError, match=reason) as refused:
        await served.stub("operator").PutDocument(request)
    assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert served.node.proposed == 0


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"page_size": 1_001}, "page_size"),
        ({"page_token": "a b"}, "page_token"),
        ({"page_token": "x", "key": "k"}, "page_token"),
    ],
)
async def test_bad_lists_are_refused(served: Served, fields: dict[str, Any], reason: str) -> None:
    with pytest.raises(grpc.aio.AioRpcError, match=reason):
        await served.stub("operator").ListDocuments(config_pb2.ListDocumentsRequest(kind="tariff", **fields))


# Tariffs

NEXT = SAMPLE.replace(b"2023-07-29", b"2027-01-01").replace(b"[101, 500, 7]", b"[101, 500, 8]")
IN_2027_NS = 1_798_800_000_000_000_000


def quote(**fields: Any) -> config_pb2.QuoteTariffRequest:
    return config_pb2.QuoteTariffRequest(**({"kind": "send_money", "currency": "KES", "amount_minor": 50_000} | fields))


async def test_a_tariff_that_was_put_prices_from_its_own_day_on(served: Served) -> None:
    stub = served.stub("operator")
    before = await stub.GetTariff(config_pb2.GetTariffRequest(currency="KES"))
    assert (before.source, before.tariff_version) == ("file of this installation", 20230729)
    with pytest.raises(grpc.aio.AioRpcError, match="a node still runs an older release"):
        await stub.PutDocument(put(1, body=NEXT))  # which would price nothing until then
    served.node.put_rules()
    told = await stub.PutDocument(put(11, body=NEXT))
    assert (told.status_name, told.in_force_from, told.superseded_by) == ("ok", "2027-01-01", "")
    now, then = await stub.QuoteTariff(quote()), await stub.QuoteTariff(quote(time_ns=IN_2027_NS))
    assert [(one.payer_fee_minor, one.tariff_version) for one in (now, then)] == [(700, 20230729), (800, 20270101)]
    assert (await stub.GetTariff(config_pb2.GetTariffRequest(currency="KES"))).source == "file of this installation"
    await stub.PutDocument(put(12))
    now, then = await stub.QuoteTariff(quote()), await stub.QuoteTariff(quote(time_ns=IN_2027_NS))
    assert [(one.payer_fee_minor, one.payer_excise_minor, one.tariff_version) for one in (now, then)] == [
        (700, 91, 20230729), (800, 104, 20270101),
    ]  # fmt: skip
    await stub.PutDocument(put(13, body=SAMPLE.replace(b"[101, 500, 7]", b"[101, 500, 9]")))  # a correction of it
    assert (await stub.QuoteTariff(quote())).payer_fee_minor == 900
    shown = await stub.GetTariff(config_pb2.GetTariffRequest(currency="KES"))
    assert shown.source == f"document {KEY}, version 2 by x"
    send = next(table for table in shown.tables if table.kind == "send_money" and not table.is_commission)
    assert [(band.upto_minor, band.payer_fee_minor) for band in send.bands[:2]] == [(10_000, 0), (50_000, 900)]
    assert {table.kind for table in shown.tables if table.is_commission} >= {"cash_in", "cash_out"}


async def test_taxed_tariff_needs_upgraded_nodes_and_its_accounts(served: Served) -> None:
    stub, body = served.stub("operator"), TAXED.encode()
    served.node.put_rules(4)
    for field, text in (("taxes", body), ("send_money", SAMPLE.replace(b"[1, 100, 0]", b"{ to = 100 }", 1))):
        with pytest.raises(grpc.aio.AioRpcError, match=f"{field}: a node still runs an older release"):
            await stub.PutDocument(put(110, body=text))
    served.node.put_rules()
    preview = config_pb2.PreviewDocumentRequest(kind="tariff", body=body)
    assert "system:KES/tax-vat" in str((await stub.PreviewDocument(preview)).unusual)
    open_tax_accounts(served.node)
    assert "system:KES/tax-vat" not in str(await stub.PreviewDocument(preview))
    await stub.PutDocument(put(111, body=body, accept_unusual=True))
    priced = await stub.QuoteTariff(quote(amount_minor=40_000, amounts_minor=[100_000, 0] * 500))
    assert (named(priced.taxes), priced.payer_fees_minor[:2]) == ([("Levy", 600)], [2_776, -1])
    with pytest.raises(grpc.aio.AioRpcError, match="amounts_minor: must be at most 1000"):
        await stub.QuoteTariff(quote(amounts_minor=[1] * 1_001))
    shown = await stub.GetTariff(config_pb2.GetTariffRequest(currency="KES"))
    assert [(one.payer_fee_minor, one.price.rate_ppm) for one in shown.tables[0].bands] == [(750, 0), (12_700, 10_000)]
    assert (shown.taxes[1].account, shown.taxes[1].table.bands[0].price.rate_ppm) == ("KES/tax-vat", 160_000)


async def test_a_quote_says_who_bears_what(served: Served) -> None:
    stub = served.stub("operator")
    bill = await stub.QuoteTariff(quote(kind="pay_bill", amount_minor=200_000))
    assert (bill.payer_fee_minor, bill.payee_fee_minor) == (1_300, 700)
    assert (await stub.QuoteTariff(quote(kind="cash_out", amount_minor=200_000))).commission_minor == 1_500
    assert not (await stub.QuoteTariff(quote(amount_minor=25_000_001))).found
    assert not (await stub.QuoteTariff(quote(currency="UGX"))).found


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"kind": "gift"}, "kind: must be one of send_money"),
        ({"currency": "XYZ"}, "currency"),
        ({"time_ns": -1}, "time_ns"),
    ],
)
async def test_bad_quotes_are_refused(served: Served, fields: dict[str, Any], reason: str) -> None:
    with pytest.raises(grpc.aio.AioRpcError, match=reason):
        await served.stub("operator").QuoteTariff(quote(**fields))


TIERS = b"""[[tier]]
number = 1
name = "one"
currency = "KES"
utc_offset_minutes = 180
day = 1500
"""


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (b"", r"tier: there must be \[\[tier\]\] tables"),
        (TIERS.replace(b"number = 1", b"number = 64"), r"tier\[0\].number: must be a whole number from 1 to 63, is 64"),
        (TIERS + TIERS, r"tier\[1\].number: 1 is there twice"),
        (TIERS.replace(b"KES", b"XYZ"), r"tier\[0\].currency: must be the ISO"),
        (TIERS.replace(b"180", b"841"), r"tier\[0\].utc_offset_minutes: must be a whole number from -720 to 840"),
        (TIERS.replace(b"1500", b"0"), r"tier\[0\].day: must be more than 0, is 0; leave it out for no limit"),
        (TIERS.replace(b"1500", b"1.5"), r"tier\[0\].day: must be whole KES or a text"),
        (
            TIERS.replace(b"1500", b"43980465111.04".join((b'"', b'"'))),
            r"tier\[0\].day: at most 4398046511103 minor units",
        ),
        (TIERS + b"hour = 1", r"tier\[0\].hour: unknown; there are"),
        (
            TIERS + b"payment_minimum = 2\npayment_maximum = 1",
            r"tier\[0\].payment_minimum: is more than payment_maximum",
        ),
        (TIERS.replace(b'"one"', b'""'), r"tier\[0\].name: must be a text of 1 to 40 characters"),
        (TIERS.replace(b"number = 1", b"number = 2"), "tier: 1 is missing; a tier can be changed"),
        (TIERS.replace(b"KES", b"UGX"), "tier: 1 must keep its currency"),
    ],
)
async def test_bad_tiers_are_refused_by_name(served: Served, body: bytes, reason: str) -> None:
    stub = served.stub("operator")
    assert (await stub.PutDocument(put(1, kind="tiers", body=TIERS))).status_name == "ok"
    proposed = served.node.proposed
    with pytest.raises(grpc.aio.AioRpcError, match=reason):
        await stub.PutDocument(put(2, kind="tiers", body=body))
    with pytest.raises(grpc.aio.AioRpcError, match="key: all tiers are in one document"):
        await stub.PutDocument(put(3, kind="tiers", body=TIERS, key="KES"))
    assert served.node.proposed == proposed


async def test_only_operators_may_ask(served: Served) -> None:
    for role in ("edge", "node"):
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await served.stub(role).PutDocument(put(1))
        assert refused.value.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_a_slip_is_refused_unless_it_is_meant_and_a_retry_is_none(served: Served) -> None:
    stub, free = served.stub("operator"), SAMPLE.replace(b"[101, 500, 7]", b"[101, 500, 0]")
    without = SAMPLE[: SAMPLE.index(b"[cash_out]")] + SAMPLE[SAMPLE.index(b"[cash_in]") :]
    with pytest.raises(
        grpc.aio.AioRpcError, match=r"looks like a mistake: cash_out: no price any more\. .*accept_unusual"
    ):
        await stub.PutDocument(put(1, body=without))
    assert served.node.proposed == 0
    assert (await stub.PutDocument(put(1, body=without, accept_unusual=True))).status_name == "ok"
    assert (await stub.PutDocument(put(2, body=free))).version == 2
    assert (await stub.PutDocument(put(1, body=without))).status_name == "exists"  # whose answer was lost
    late = await stub.PutDocument(put(3, body=without, replaces_version=1))
    assert late.status_name == "document_version_differs"


async def test_a_preview_says_what_would_change_and_writes_nothing(served: Served) -> None:
    stub = served.stub("operator")
    served.node.put_rules()
    request = config_pb2.PreviewDocumentRequest(kind="tariff", body=NEXT)
    told = await stub.PreviewDocument(request)
    assert (told.key, told.version, told.in_force_from) == ("KES/2027-01-01", 0, "2027-01-01")
    assert (list(told.changes), list(told.unusual)) == (
        ["send_money 101-500: 7.00 -> 8.00", "remittance 101-500: 7.00 -> 8.00"], [],
    )  # fmt: skip
    assert served.node.proposed == 0
    await stub.PutDocument(put(11, body=SAMPLE.replace(b"2023-07-29", b"2026-01-01")))
    old = await stub.PreviewDocument(config_pb2.PreviewDocumentRequest(kind="tariff", body=SAMPLE))
    assert (list(old.changes), old.superseded_by) == (
        ["no effect: a later tariff for KES is already in force"],
        "KES/2026-01-01",
    )
