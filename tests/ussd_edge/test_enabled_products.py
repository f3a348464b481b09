"""A disabled product leaves the menu and takes no new business, but its customers keep what they have."""

from __future__ import annotations

import re
import tomllib
from itertools import count
from types import SimpleNamespace

import pytest
import tomli_w

from cluster.profile.reading import PRODUCTS, check_products, for_products
from kibubu_shared.process.config import ConfigError
from node.ledger.columns import AccountKind
from node.payments.tariffs import DatedTariffs, parse_tariff
from node.products.overdraft import terms as overdraft
from node.products.overdraft.records import LIMIT, Limit
from node.products.savings import terms as savings
from node.products.standing_orders.terms import SETTINGS
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.leader import Leader
from tests.service.one_node import PIN
from tests.service.products.overdraft.lending import terms_for
from tests.service.products.savings.bank import document, offer
from tests.ussd_edge.test_rails import typed
from tests.ussd_edge.test_vouchers import AGENT, OTIENO, WANJIKU, send
from tests.ussd_edge.wires import AfricasTalking

DATED = {"savings": savings.TERMS, "overdraft": overdraft.TERMS, "standing_orders": SETTINGS}
DOCUMENTS = {
    "tariff": tomllib.loads(min(SAMPLE_FOLDER.glob("*.toml")).read_text()),
    "savings": tomllib.loads(document().decode()),
    "overdraft": tomllib.loads(terms_for("777770")[1].decode()),
    "standing_orders": {"currency": "KES"},
}
_SESSIONS = count()


def load(town, documents):
    for kind in DATED.keys() & documents.keys():
        body = tomli_w.dumps(documents[kind] | {"effective": "2026-11-01T00:00:00Z"}).encode()
        key = DATED[kind].check_document("", body)
        town.node.command(put_document={"kind": kind, "key": key, "body": body, "author": "amina"})
    now_ns = town.leader.now_ns
    town.lead(Leader(town.node, tariffs=DatedTariffs.of([parse_tariff(documents["tariff"], "sample")])))
    town.leader.now_ns = now_ns


async def dial(streets, edge, keys, number=WANJIKU):
    """Return all pages of the last screen. Keys joined by * arrive at once, so only the ledger can refuse them."""
    phone = AfricasTalking(number, f"s{next(_SESSIONS)}")
    pages = [await typed(streets, edge, phone, *keys.replace("PIN", PIN).split())]
    while "\n98 More" in pages[-1].text:
        pages.append(await phone.type(edge, "98"))
    return "\n".join(page.text for page in pages)


async def test_products_that_were_never_enabled_are_in_no_menu(streets):
    streets.town.connect_partner()
    words = ("airtime", "voucher", "abroad", "utility", "provider", "a bank", "tokens", "borrow", "Withdrawal code")
    for products, expected in (((), ()), (PRODUCTS, words)):
        load(streets.town, for_products(products, DOCUMENTS))
        async with streets.edge() as edge:
            menus = (
                await dial(streets, edge, "") + await dial(streets, edge, "9") + await dial(streets, edge, "10", AGENT)
            )
        assert tuple(word for word in words if word in menus) == expected


async def test_customers_keep_savings_debts_orders_and_vouchers_of_disabled_products(streets):
    town, node = streets.town, streets.town.node
    town.connect_partner()
    offer(node)
    lender = node.account("paybill", "777770", kind=AccountKind.PAYBILL)
    node.fund(lender, 10_000_000, town.people["issuance"])
    node.command(put_document=LIMIT.put(town.people["wanjiku"], Limit(lender=lender, limit_minor=10**6)).put_document)
    load(town, DOCUMENTS)
    async with streets.edge() as edge:
        receipt, secret = await send(edge)
        for keys in ("21 1 6", "21 1 1 1000", "21 3 2 123456 50 3 31", "21 2 2", "2 123456 9000"):
            await dial(streets, edge, f"{keys} PIN")
    load(town, for_products((), DOCUMENTS, DOCUMENTS))
    async with streets.edge() as edge:
        for keys, number in (
            ("8*0712000098*500", OTIENO), ("21*1*6*PIN", OTIENO), ("21*2*2*PIN", OTIENO),
            ("21*3*2*123456*50*3*31", OTIENO), ("21*1*4*1*10*500*PIN", WANJIKU),
        ):  # fmt: skip
            assert re.search("not available|no overdraft", await dial(streets, edge, keys, number)), keys
        assert "Borrow" not in await dial(streets, edge, "2 123456 70")
        for keys, text in (
            ("21 1", "Savings\n2 Move to wallet"), ("21 2", "1 Limit and debt\n3 Opt out"), ("21 2 1 PIN", "You owe"),
            ("21 1 2 900 PIN", "moved to your wallet"), ("21*1*1*10*PIN", "not available"),
            ("21 3", "orders\n5 Approve"), ("21 3 7 101 1", "101 is cancelled"), ("9", "9 Withdrawal code"),
        ):  # fmt: skip
            assert text in await dial(streets, edge, keys)
        assert "3 Pay out a voucher" in await dial(streets, edge, "10", AGENT)
        before = streets.balance("agent")
        await dial(streets, edge, f"10 3 {receipt} {secret} 0712000099 PIN", AGENT)
        assert streets.balance("agent") >= before + 500_00
    town.check()


def test_savings_cannot_be_closed_while_an_older_node_runs():
    put = SimpleNamespace(body=document().replace(b"900_000_000", b"0"))
    with pytest.raises(ValueError, match="balance_max_minor: a node still runs an older release"):
        savings.describe_change(SimpleNamespace(store=SimpleNamespace(rules=4)), put)


@pytest.mark.parametrize(("name", "error"), [("loans", "unknown"), ("savings", "table .savings"), ("airtime", "buy_")])
def test_enabled_product_needs_its_terms(name, error):
    check_products(PRODUCTS, DOCUMENTS)
    with pytest.raises(ConfigError, match=error):
        check_products([name], {})
