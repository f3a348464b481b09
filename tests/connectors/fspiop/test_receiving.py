"""Receiving from another provider: only the terms that we quoted are credited, once, and only for a known source."""

from __future__ import annotations

import dataclasses
import json
import uuid
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace
from yarl import URL

from connectors.fspiop import link, messages, payee
from connectors.fspiop.link import Inbound, error_in
from connectors.fspiop.messages import (
    Code,
    Error,
    Money,
    Party,
    PartyId,
    PartyResult,
    Quote,
    QuoteRequest,
    TransactionType,
    Transfer,
    TransferResult,
    base64url,
    from_base64url,
    time_text,
)
from connectors.provider_http import Request
from connectors.simulator.wallets import ABROAD, HOME, KIBUBU, SWITCH
from kibubu_client.errors import UnknownOutcomeError
from kibubu_shared.admin.reconciliation.statement import read_statement
from node.ledger.columns import AccountFlag
from node.service.payments.screening import number_marks
from tests.connectors.fspiop.keys import key_of
from tests.connectors.fspiop.rig import CUSTOMER, PLAN, Scheme
from tests.service.products.rails.exchange import FUNDS_MINOR
from tests.service.products.rails.finance import Finance
from tests.service.products.rails.test_blocks import block

ID = "3f2b8c1e-5d47-4a96-8e0b-6c1d9a7f2e45"
PATH = f"/transfers/{ID}"
REQUEST = QuoteRequest(
    str(uuid.UUID(int=1, version=4)), ID, Party(PartyId("MSISDN", CUSTOMER, fsp_id=KIBUBU)),
    Party(PartyId("MSISDN", "254733000001", fsp_id=HOME), "Adé Obi"), "SEND", Money("100.5", "KES"),
    TransactionType("TRANSFER", "PAYER", "CONSUMER"),
)  # fmt: skip


def code_of(callback: Inbound | None) -> str:
    assert callback is not None
    return callback.error.error_code if callback.error else ""


def gained(scheme: Scheme) -> int:
    gained_minor = scheme.exchange.available("otieno") - FUNDS_MINOR
    assert gained_minor == -scheme.exchange.available("hub")
    return gained_minor


async def quoted(scheme: Scheme, **changes: Any) -> Transfer:
    callback = await scheme.ask("POST", "/quotes", replace(REQUEST, **changes), at=f"/quotes/{REQUEST.quote_id}")
    quote = callback.result(Quote)
    expiration = time_text(scheme.clock_ns() + 60 * 10**9)
    return Transfer(ID, KIBUBU, HOME, quote.transfer_amount, quote.ilp_packet, quote.condition, expiration)


async def transfer(scheme: Scheme, message: Transfer) -> Inbound | None:
    return await scheme.ask("POST", "/transfers", message, at=PATH)


async def test_the_simulator_pays_a_customer(scheme: Scheme) -> None:
    await with_defaults(scheme)
    url = URL(scheme.url) / "send"
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    answer = await scheme.post(Request("POST", url, form, b"to=0712000002&amount=100.50"))
    assert (json.loads(answer.body)["outcome"], gained(scheme)) == ("settled", 10_050)
    assert (await scheme.post(Request("POST", url, form, b"to=0712000002&amount=-1"))).status == 400
    assert await scheme.wallets.send("254712000999", 100) == ("failed", "3204 There is no such customer")


async def test_a_blocked_senders_transfer_is_committed_and_held(scheme: Scheme) -> None:
    await block(scheme.exchange.parts, number_marks("254733000001"))
    for callback in (await transfer(scheme, await quoted(scheme)), await scheme.ask("GET", PATH)):
        assert callback.result(TransferResult).transfer_state == "COMMITTED"
    assert (scheme.exchange.available("suspense"), scheme.exchange.available("otieno")) == (10_050, FUNDS_MINOR)


async def test_a_party_look_up_names_the_customer_and_our_fsp_id(scheme: Scheme) -> None:
    party = (await scheme.ask("GET", f"/parties/MSISDN/{CUSTOMER}")).result(PartyResult).party
    assert (party.name, party.party_id_info.fsp_id) == ("Otieno", KIBUBU)
    await scheme.ask("GET", f"/participants/MSISDN/{CUSTOMER}")
    assert scheme.sent[-1].body == b'{"fspId":"kibubu"}'
    assert code_of(await scheme.ask("GET", "/parties/MSISDN/254712000999")) == Code.PARTY_NOT_FOUND
    assert code_of(await scheme.ask("GET", f"/quotes/{ID}")) == Code.QUOTE_NOT_FOUND


async def test_a_callback_has_no_accept_header(scheme: Scheme, monkeypatch: pytest.MonkeyPatch) -> None:
    accepted = list[str | None]()
    monkeypatch.setattr(
        link.Link, "deliver", lambda _, callback, request: accepted.append(request.headers.get("Accept"))
    )
    await scheme.ask("GET", PATH)
    assert accepted == [None]


async def test_a_repeat_and_a_query_get_the_first_callback_even_after_the_expiry(scheme: Scheme) -> None:
    message = await quoted(scheme)
    assert code_of(await scheme.ask("GET", PATH)) == Code.TRANSFER_NOT_FOUND
    first = await transfer(scheme, message)
    assert messages.condition_of(first.result(TransferResult).fulfilment) == message.condition
    await scheme.restart()
    scheme.exchange.new_leader()
    await scheme.exchange.wait(1_000)
    assert (await transfer(scheme, message)).body == (await scheme.ask("GET", PATH)).body == first.body
    assert gained(scheme) == 10_050


async def query_as(scheme: Scheme, source: str, path: str = PATH) -> Inbound:
    member = scheme.wallets.links[source]
    return await member.ask(member.request("GET", path, KIBUBU), path, [KIBUBU])


@pytest.mark.parametrize("state", ["COMMITTED", "RESERVED", "ABORTED"])
async def test_only_the_payers_provider_and_the_switch_can_read_a_transfer(scheme: Scheme, state: str) -> None:
    if state == "RESERVED":
        await with_defaults(scheme)
    quote_path = f"/quotes/{REQUEST.quote_id}"
    unknown = [(await query_as(scheme, ABROAD, path)).body for path in (PATH, quote_path)]
    message = await quoted(scheme)
    await transfer(scheme, replace(message, condition="A" * 43) if state == "ABORTED" else message)
    abroad = scheme.wallets.links[ABROAD]  # Reusing the ID does not make it a party.
    await abroad.ask(abroad.request("POST", "/transfers", KIBUBU, replace(message, payer_fsp=ABROAD)), PATH, [KIBUBU])
    assert [(await query_as(scheme, ABROAD, path)).body for path in (PATH, quote_path)] == unknown
    for source in (HOME, SWITCH):
        assert (await query_as(scheme, source)).result(TransferResult).transfer_state == state


async def test_a_transfer_recorded_without_its_provider_keeps_its_one_result(
    scheme: Scheme, monkeypatch: pytest.MonkeyPatch
) -> None:
    incoming_of = payee.Payee._incoming_of

    def as_before(self: payee.Payee, source: str, message: Transfer) -> pb.Incoming:
        incoming = incoming_of(self, source, message)
        incoming.ClearField("identifiers")
        return incoming

    with monkeypatch.context() as patch:
        patch.setattr(payee.Payee, "_incoming_of", as_before)
        first = await transfer(scheme, message := await quoted(scheme))
    assert code_of(await transfer(scheme, await quoted(scheme, amount=Money("200", "KES")))) == Code.MODIFIED_REQUEST
    answers = [await transfer(scheme, message), await query_as(scheme, HOME), await query_as(scheme, SWITCH)]
    assert ([one.body for one in answers], gained(scheme)) == ([first.body] * 3, 10_050)


async def test_a_repeat_with_other_content_gets_3106(scheme: Scheme) -> None:
    message = await quoted(scheme)
    await transfer(scheme, message)
    for other in (
        await quoted(scheme, amount=Money("200", "KES")),
        replace(message, amount=Money("200", "KES")),
        replace(message, amount=Money("100.5", "XXX")),
        replace(message, expiration=time_text(scheme.clock_ns() + 61 * 10**9)),
    ):
        assert code_of(await transfer(scheme, other)) == Code.MODIFIED_REQUEST
    assert gained(scheme) == 10_050


def with_payee(message: Transfer, msisdn: str) -> Transfer:
    amount_minor, terms = messages.unpack_ilp(from_base64url(message.ilp_packet))
    packet = messages.pack_ilp(amount_minor, "g.kibubu", replace(terms, payee=Party(PartyId("MSISDN", msisdn))))
    return replace(message, ilp_packet=base64url(packet))


@pytest.mark.parametrize(
    "change",
    [
        lambda one: replace(one, amount=Money("1000", "KES")),
        lambda one: replace(one, amount=Money("100.50", "KES")),
        lambda one: replace(one, condition="A" * 43),
        lambda one: replace(one, ilp_packet="not base64"),
        lambda one: replace(one, payer_fsp=ABROAD),
        lambda one: replace(one, payee_fsp=ABROAD),
        lambda one: with_payee(one, "254712000003"),
    ],
)
async def test_terms_that_we_did_not_quote_are_refused_for_good(scheme: Scheme, change: Any) -> None:
    message = await quoted(scheme)
    for _ in range(2):
        assert code_of(await transfer(scheme, change(message))) == Code.QUOTE_NOT_FOUND
    assert code_of(await transfer(scheme, message)) == Code.MODIFIED_REQUEST  # The payer may have been refunded.
    assert (await scheme.ask("GET", PATH)).result(TransferResult).transfer_state == "ABORTED"
    assert (gained(scheme), scheme.exchange.available("achieng")) == (0, FUNDS_MINOR)


async def test_a_partner_whose_prefunding_is_used_up_gets_4001(scheme: Scheme) -> None:
    scheme.exchange.node.set_flags(scheme.exchange.accounts["hub"], AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS)
    assert (code_of(await transfer(scheme, await quoted(scheme))), gained(scheme)) == ("4001", 0)


async def test_another_provider_cannot_use_a_quote(scheme: Scheme) -> None:
    message, abroad = replace(await quoted(scheme), payer_fsp=ABROAD), scheme.wallets.links[ABROAD]
    callback = await abroad.ask(abroad.request("POST", "/transfers", KIBUBU, message), PATH, [KIBUBU])
    assert (code_of(callback), gained(scheme)) == (Code.QUOTE_NOT_FOUND, 0)


@pytest.mark.parametrize(
    ("after_s", "left_s", "code"), [(299, 6, ""), (299, 5, "3303"), (300, 60, "3303"), (0, -(10**9), "3303")]
)
async def test_an_expired_quote_or_transfer_is_refused(scheme: Scheme, after_s: int, left_s: int, code: str) -> None:
    message = await quoted(scheme)
    await scheme.exchange.wait(after_s)
    callback = await transfer(scheme, replace(message, expiration=time_text(scheme.clock_ns() + left_s * 10**9)))
    assert (code_of(callback), gained(scheme)) == (code, 0 if code else 10_050)


@pytest.mark.parametrize("expiration", ["", "tomorrow", "1970-01-01T00:00:05.000Z", "1000-01-01T00:00:00.000Z"])
async def test_an_expiry_that_is_unreadable_or_ancient_is_not_endless(scheme: Scheme, expiration: str) -> None:
    assert code_of(await transfer(scheme, replace(await quoted(scheme), expiration=expiration))) == "3303"


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"amount": Money("0", "KES")}, "3100"),
        ({"amount": Money("1.001", "KES")}, "3100"),
        ({"amount": Money("-1", "KES")}, "3100"),
        ({"amount": Money("1", "UGX")}, "5106"),
        ({"amount": Money("1", "XXX")}, "5106"),
        ({"fees": Money("100.5", "KES")}, "3100"),
        ({"payee": Party(PartyId("MSISDN", "254712000999"))}, "3204"),
        ({"payee": Party(PartyId("MSISDN", CUSTOMER, fsp_id=ABROAD))}, "3204"),
        ({"payee": Party(PartyId("ACCOUNT_ID", CUSTOMER))}, "3204"),
        ({"payer": Party(PartyId("MSISDN", "1", fsp_id=ABROAD))}, "3100"),
        ({"transaction_type": TransactionType("WITHDRAWAL", "PAYER", "CONSUMER")}, "5102"),
    ],
)
async def test_a_quote_that_cannot_be_kept_is_refused(scheme: Scheme, changes: dict[str, Any], code: str) -> None:
    at = f"/quotes/{REQUEST.quote_id}"
    assert code_of(await scheme.ask("POST", "/quotes", replace(REQUEST, **changes), at=at)) == code


async def test_a_disclosed_fee_is_taken_from_a_send_amount_only(scheme: Scheme) -> None:
    assert (await quoted(scheme, fees=Money("0.5", "KES"))).amount == Money("100", "KES")
    assert (await quoted(scheme, fees=Money("0.5", "KES"), amount_type="RECEIVE")).amount == REQUEST.amount


async def test_no_callback_is_sent_while_the_credit_is_unknown(scheme: Scheme) -> None:
    message, call = await quoted(scheme), scheme.exchange.call

    async def lose_response(*arguments: Any, **fields: Any) -> None:
        await call(*arguments, **fields)
        raise UnknownOutcomeError("planted")

    scheme.exchange.call = lose_response
    assert (await transfer(scheme, message), await scheme.ask("GET", PATH)) == (None, None)
    scheme.exchange.call = call
    assert (await scheme.ask("GET", PATH)).result(TransferResult).transfer_state == "COMMITTED"
    assert gained(scheme) == 10_050


async def test_a_credit_is_confirmed_again_after_the_partner_has_lost_the_right_to_send(scheme: Scheme) -> None:
    message = await quoted(scheme)
    first = await transfer(scheme, message)
    scheme.exchange.load(PLAN.replace("2022", "2023").replace("receives = true", ""))
    assert (await transfer(scheme, message)).body == first.body
    other = replace(message, transfer_id=REQUEST.quote_id)
    assert await scheme.ask("POST", "/transfers", other, at=f"/transfers/{other.transfer_id}") is None
    assert gained(scheme) == 10_050


async def with_defaults(scheme: Scheme) -> None:
    scheme.settings = {}
    await scheme.restart()


async def notify(scheme: Scheme, message: Any, source: str = SWITCH, method: str = "PUT") -> int:
    await scheme.wallets.links[source].call_back(PATH, KIBUBU, message, method=method)
    await scheme.settle_down()
    return gained(scheme)


async def test_a_credit_that_the_switch_aborts_is_taken_back(scheme: Scheme) -> None:
    await transfer(scheme, message := await quoted(scheme))
    assert await notify(scheme, Error.of(Code.UNAVAILABLE, "Not final")) == 10_050
    assert await notify(scheme, Error.of(Code.TRANSFER_EXPIRED, "Expired"), HOME) == 10_050
    assert await notify(scheme, Error.of(Code.TRANSFER_EXPIRED, "Expired")) == 0
    assert await scheme.exchange.reviews() == [("taken_back", 0)]
    assert (await scheme.ask("GET", PATH)).result(TransferResult).transfer_state == "ABORTED"
    assert code_of(await transfer(scheme, message)) == Code.REJECTED


@pytest.mark.parametrize(("state", "gained_minor"), [("COMMITTED", 10_050), ("ABORTED", 0)])
async def test_a_reserved_transfer_ends_on_the_switchs_patch(scheme: Scheme, state: Any, gained_minor: int) -> None:
    await with_defaults(scheme)
    result = (await transfer(scheme, message := await quoted(scheme))).result(TransferResult)
    assert (result.transfer_state, messages.condition_of(result.fulfilment)) == ("RESERVED", message.condition)
    assert await notify(scheme, TransferResult("COMMITTED"), HOME, "PATCH") == 0
    await scheme.restart()
    for _ in range(2):
        assert await notify(scheme, TransferResult(state), SWITCH, "PATCH") == gained_minor
    assert (await scheme.ask("GET", PATH)).result(TransferResult).transfer_state == state
    assert not await scheme.exchange.reviews()


@pytest.mark.parametrize("lost", ["", "response"])
async def test_a_switch_that_sends_no_patch_is_asked(
    scheme: Scheme, monkeypatch: pytest.MonkeyPatch, lost: str
) -> None:
    await with_defaults(scheme)
    monkeypatch.setattr(payee, "COMMIT_WAITS_S", (0,))
    await scheme.wallets.books.receive(pb.Incoming(reference=ID, expire_time_ns=2**62))
    message, scheme.lose = await quoted(scheme), lost
    await transfer(scheme, message)
    assert gained(scheme) == 10_050


async def test_an_unreadable_result_is_not_acknowledged(scheme: Scheme) -> None:
    await transfer(scheme, await quoted(scheme))
    for method, path in (("PATCH", PATH), ("PUT", PATH), ("PUT", f"{PATH}/error")):
        request = scheme.wallets.links[SWITCH].request(method, path, KIBUBU, TransferResult("ABORTED", fulfilment=""))
        answer = await scheme.post(request)
        assert (answer.status, error_in(answer).error_code) == (400, Code.MALFORMED)
    assert gained(scheme) == 10_050


async def test_a_credit_that_staff_booked_after_a_restore_is_confirmed(scheme: Scheme, tmp_path: Path) -> None:
    with closing(Finance(tmp_path / "restored")) as hub:
        scheme.exchange, backup, before_minor = hub, hub.backup(), hub.available("otieno")
        first = (await transfer(scheme, message := await quoted(scheme))).result(TransferResult)
        hub.restore(backup)
        lines = f"date,transferId,amount,transferState,direction\n{hub.today},{ID},100.50,COMMITTED,in"
        found = await hub.reconcile(read_statement(lines.encode(), "switch.csv", "KES"))
        await hub.settle(found, account_number=hub.accounts["otieno"])
        hub.resume()
        answers = [
            one.result(TransferResult) for one in (await transfer(scheme, message), await scheme.ask("GET", PATH))
        ]
        assert [(one.transfer_state, one.fulfilment) for one in answers] == [
            ("COMMITTED", first.fulfilment), ("COMMITTED", None),
        ]  # fmt: skip
        assert hub.available("otieno") == before_minor + 10_050


async def test_version_2_with_a_ulid_is_answered_in_version_2(scheme: Scheme) -> None:
    ulid, home = "01JE8SG3F4WNHY8B9876THQ344", scheme.wallets.links[HOME]
    message = replace(await quoted(scheme, transaction_id=ulid), transfer_id=ulid)
    assert scheme.sent[-1].headers["Content-Type"].endswith("version=1.1")
    await home.ask(home.request("POST", "/transfers", KIBUBU, message, version="2.0"), f"/transfers/{ulid}", [KIBUBU])
    assert (scheme.sent[-1].headers["Content-Type"][-11:], gained(scheme)) == ("version=2.0", 10_050)


def signed(request: Request, body: bytes | None = None, key: str = "switch", **changes: str) -> Request:
    body = request.body if body is None else body
    protected = replace(link.ProtectedHeader("RS256", "POST", "/transfers", HOME, KIBUBU), **changes)
    return replace(with_headers(request, Signature=link.sign_jws(key_of(key), protected, body)), body=body)


def with_headers(request: Request, **headers: str) -> Request:
    return replace(request, headers={**request.headers, **{f"FSPIOP-{name}": headers[name] for name in headers}})


async def test_a_message_that_its_source_has_not_signed_for_us_changes_nothing(scheme: Scheme) -> None:
    good = scheme.wallets.links[HOME].request("POST", "/transfers", KIBUBU, await quoted(scheme))
    for bad in (
        with_headers(good, Signature=""),
        with_headers(good, Source="stranger"),
        with_headers(good, Source=ABROAD),
        with_headers(good, Destination=ABROAD),
        replace(good, body=good.body + b" "),
        signed(good, key="kibubu"),
        signed(good, alg="none"),
        signed(good, method="PUT"),
        signed(good, uri="/quotes"),
        signed(good, destination=ABROAD),
        with_headers(scheme.wallets.links[HOME].request("GET", PATH, KIBUBU), Source="stranger"),
    ):
        answer = await scheme.post(bad)
        assert (answer.status, error_in(answer).error_code in ("3100", "3105")) == (400, True)
    assert code_of(await scheme.ask("GET", PATH)) == Code.TRANSFER_NOT_FOUND
    spaced = json.dumps(json.loads(good.body), indent=2).encode()  # The signature covers the bytes as they are.
    assert (await scheme.post(signed(good, spaced))).status == 202
    await scheme.settle_down()
    assert gained(scheme) == 10_050


async def test_only_a_party_result_may_be_unsigned_and_only_if_allowed(scheme: Scheme) -> None:
    async def status(path: str) -> int:
        request = scheme.wallets.links[HOME].request("PUT", path, KIBUBU, Error.of(Code.UNAVAILABLE, "Busy"))
        del request.headers["FSPIOP-Signature"]
        return (await scheme.post(request)).status

    (adapter,), party = scheme.adapters.values(), f"/parties/MSISDN/{CUSTOMER}"
    assert await status(party) == 400
    adapter.link.settings = dataclasses.replace(adapter.link.settings, allows_unsigned_parties=True)
    assert [await status(one) for one in (party, f"/quotes/{ID}", PATH)] == [200, 400, 400]


async def test_oversized_nested_and_malformed_requests_are_refused(
    scheme: Scheme, monkeypatch: pytest.MonkeyPatch
) -> None:
    good = scheme.wallets.links[HOME].request("POST", "/transfers", KIBUBU, await quoted(scheme))
    limit = scheme.connector.partners["hub"].adapter.request_bytes_max
    assert (await scheme.post(signed(good, good.body.ljust(limit + 1)))).status == 413
    for body in (b'{"x":' + b"[" * 100_000, b'{"x":' * 20_000, b"\xff", b"{}", good.body.replace(b"3f2b", b"3F2B")):
        assert error_in(await scheme.post(signed(good, body))).error_code == Code.MALFORMED
    newer = replace(
        good, headers={**good.headers, "Accept": "application/vnd.interoperability.transfers+json;version=3"}
    )
    assert (await scheme.post(newer)).status == 406
    monkeypatch.setattr(link, "TASKS_MAX", 0)
    assert (await scheme.post(good)).status == 503
    assert gained(scheme) == 0
