"""Percentages and taxes: both engines against a calculation in decimals, and the mistakes that a tariff can have."""

import random
import tomllib
from collections import Counter
from decimal import Decimal, localcontext
from pathlib import Path

import numpy as np
import pytest

from kibubu_client.currencies import CURRENCIES
from node.ledger.statuses import PaymentKind
from node.payments import fast_path as c
from node.payments.plan import VERDICT_LEG, Parties, pack_legs
from node.payments.tariff_changes import tariff_changes
from node.payments.tariffs import TariffError, parse_tariff, tariff_of
from tests.service.taxed import TAXED, named

BILL, RAW = PaymentKind.PAY_BILL, tomllib.loads(TAXED)
HEADER = {key: RAW[key] for key in ("effective_date", "utc_offset_minutes")}
VAT = RAW["taxes"][1]


def random_tariff(rng, currency, cent):
    def amount(digits):
        return rng.randint(1, 10 ** rng.randint(0, digits)) * cent

    def percent():
        return rng.choice((0, 1, 50, 100, "0.75", "17.5", str(Decimal(rng.randrange(10**6)).scaleb(-4))))

    def rounding():
        return some(rounding=rng.choice(("up", "down", "half_up")), round_to=str(amount(rng.choice((1, 5)))))

    def some(**keys):
        return {key: value for key, value in keys.items() if rng.random() < 0.6}

    def table():
        bands, ends = [], sorted({amount(rng.choice((6, 15 + currency.exponent))) for _ in range(4)})
        for end in ends:
            fixed, minimum, cap = map(str, sorted(amount(6) for _ in range(3)))
            bands.append({"to": str(end)} | some(fixed=fixed, minimum=minimum, cap=cap, percent=percent()))
        bands[0] |= some(**{"from": str(min(amount(2), ends[0]))})
        return {"bands": bands} | rounding()

    bearer, taxes = rng.choice(("customer", "business", "shared")), []
    for name in "abcde"[: rng.randint(0, 2 if bearer == "shared" else 5)]:
        tax = {"name": name, "account": "excise", "on": rng.choice(("fee", "amount")), "kinds": ["pay_bill"]}
        price = table() if tax["on"] == "amount" and rng.random() < 0.5 else {"percent": percent()} | rounding()
        taxes.append(tax | price | {"included": rng.random() < 0.5})
    shares = {"bearer": bearer} | ({"customer_percent": rng.randint(0, 100)} if bearer == "shared" else {})
    return HEADER | {
        "currency": currency.letters, "ledger": currency.number, "pay_bill": table() | shares, "taxes": taxes,
        "commission": {"pay_bill": table()},
    }  # fmt: skip


def in_decimals(raw, amount, bearer, cent):
    """Follow the manual. Return each party's fee and taxes, and the commission, in minor units."""

    def rounded(value, table):
        step = Decimal(table.get("round_to", cent))
        return (value / step).quantize(1, f"ROUND_{table.get('rounding', 'half_up').upper()}") * step

    def price(table):
        bands = table.get("bands") or [{"to": amount, "percent": table["percent"]}]
        band = next((one for one in bands if amount <= Decimal(one["to"])), bands[-1])
        fixed, percent, minimum = (Decimal(band.get(key, 0)) for key in ("fixed", "percent", "minimum"))
        due = min(max(fixed + rounded(amount * percent / 100, table), minimum), Decimal(band.get("cap", "inf")))
        return due * (amount >= Decimal(bands[0].get("from", 0)))

    def charged(share, is_payee):
        within = [tax for tax in raw["taxes"] if tax["on"] == "fee" and tax["included"]]
        gross, taxes = 100 + sum(Decimal(tax["percent"]) for tax in within), {}
        for tax in within:
            taxes[tax["name"]] = min(rounded(share * Decimal(tax["percent"]) / gross, tax), share - sum(taxes.values()))
        revenue = share - sum(taxes.values())
        for tax in raw["taxes"]:
            if tax["on"] == "amount":
                taxes[tax["name"]] = price(tax) * (tax["included"] == is_payee)
            elif tax not in within:
                taxes[tax["name"]] = rounded(share * Decimal(tax["percent"]) / 100, tax)
        return (revenue + sum(taxes.values())) / cent, sorted((name, due / cent) for name, due in taxes.items() if due)

    table = raw["pay_bill"]
    percent = {"customer": 100, "business": 0}.get(bearer or table["bearer"], table.get("customer_percent"))
    payers = rounded(price(table) * percent / 100, {"rounding": "up"})
    return *charged(payers, False), *charged(price(table) - payers, True), price(raw["commission"]["pay_bill"]) / cent


@pytest.mark.parametrize("letters", ["GHS", "UGX"])
def test_both_engines_agree_with_a_calculation_in_decimals(letters):
    currency, seen = CURRENCIES[letters], Counter()
    cent = Decimal(1).scaleb(-currency.exponent)
    for seed in range(200):
        rng = random.Random(seed)
        raw, bearer = random_tariff(rng, currency, cent), rng.choice(("", "", "customer", "business"))
        tariff = parse_tariff(raw, "t")
        table, bands = tariff.tables[BILL], c.bands_of(tariff, BILL, bearer)
        for upper in tariff.uppers_minor(BILL):
            for minor in (upper, min(upper + 1, table.uppers_minor[-1]), rng.randint(table.minimum_minor, upper)):
                with localcontext(prec=60):
                    wanted = in_decimals(raw, minor * cent, bearer, cent)
                fee, row = tariff.fee(BILL, minor, bearer), np.zeros(c.ROW_WORDS, np.int64)
                row[c.AMOUNT] = minor
                c._charge(row, bands[np.searchsorted(bands[:, 0], minor)], len(tariff.taxes))
                taxes = [
                    [one for one in zip("abcde", row[at:], strict=False) if one[1]] for at in (c.TAXES, c.PAYEE_TAXES)
                ]
                assert (row[c.FEE], taxes[0], row[c.PAYEE_FEE], taxes[1], row[c.COMMISSION]) == wanted, (seed, minor)
                assert (fee is None) == (wanted[2] >= minor), (seed, minor)
                if fee is None:
                    continue
                assert [*fee[:5], named(fee.taxes), named(fee.payee_taxes)] == [*row[c.FEE : c.SHORTFALL], *taxes], seed
                assert bearer or fee.fee_minor <= tariff.fees_max_minor(BILL, 0, max(minor, upper))[0]
                parties = Parties(1, 2, 3, 4, 404, 5, 2, [4] * len(fee.taxes + fee.payee_taxes))
                assert len(pack_legs(1, 2, minor, fee, parties)) <= VERDICT_LEG * 128
                seen.update(small=minor < 100, huge=minor > 10**14, taxed=bool(fee.taxes and fee.payee_taxes))
    assert min(seen.values()) > 20, seen


def test_example_in_the_manual_has_the_stated_price():
    page = (Path(__file__).parents[2] / "docs/concepts/fees-and-limits.md").read_text(encoding="utf-8")
    blocks = [one.partition("```")[0] for one in page.split("```toml")[1:3]]
    fee = tariff_of("".join(blocks).encode(), "manual").fee(PaymentKind.SEND_MONEY, 40_000)
    assert (fee.fee_minor, named(fee.taxes)) == (700, [("VAT", 39), ("Levy", 400)])


def band(**keys):
    return {"send_money": {"bands": [{"to": 5} | keys]}}


def tax(**keys):
    return {"taxes": [VAT | keys]}


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        *((band(percent=one), "bands[0].percent: must be from 0") for one in (0.75, -1, 101, "0.00001", "NaN", True)),
        (band(minimum=3, cap=2), "bands[0].cap: must be above zero, and not below"),
        (band(fixed=-1), "bands[0].fixed: must be from 0"),
        (band(to=10**15 + 1), "bands[0].to: must be"),
        (band(rate=1), "bands[0].rate: unknown"),
        ({"send_money": {"bands": [["0.01", "0.50", 0], [1, 5, 0]]}}, "bands[1]: must begin at 0.51"),
        ({"send_money": {"bands": [{"to": 5}, {"to": 5}]}}, "bands[1]: must go up"),
        ({"pay_bill": {"bearer": "shared", "bands": [{"to": 5}]}}, "pay_bill.customer_percent: is needed"),
        ({"redeem_voucher": {"bands": [{"to": 5, "percent": 1}]}}, "redeem_voucher.bands: must be free"),
        ({"excise_percent": 15}, "excise_percent: cannot be combined"),
        ({"taxes": VAT}, "taxes: must be one"),
        ({"taxes": [VAT, VAT]}, "two taxes with the same name"),
        ({"taxes": [VAT | {"name": name} for name in "abc"]}, "pay_bill can have at most 5 taxes"),
        ({"taxes": [VAT | {"name": name} for name in "abcdef"]}, "send_money can have at most 5 taxes"),
        *((tax(name=one), "taxes[0].name") for one in (" ", "x" * 21, "a\nb", 1)),
        *((tax(kinds=one), "taxes[0].kinds") for one in ([], ["cash_in"], "send_money", [[]])),
        *((tax(round_to=one), "taxes[0].round_to") for one in (0, "1000.01")),
        (tax(rounding="even"), "taxes[0].rounding: must be one of"),
        (tax(account="fees"), "taxes[0].account"),
        (tax(included="no"), "taxes[0].included"),
        (tax(on="amount"), "taxes[0].kinds"),
        (tax(on="amount", included=True, kinds=["cash_out"]), "only for pay_till and pay_bill"),
        (tax(bands=[[1, 2, 3]]), "taxes[0].percent"),
    ],
)
def test_mistake_names_the_field_and_the_rule(change, complaint):
    with pytest.raises(TariffError) as caught:
        parse_tariff(RAW | change, "t")
    assert complaint in str(caught.value)


@pytest.mark.parametrize(
    ("old", "new", "text", "is_unusual"),
    [
        ("cap = 75", "cap = 80", "at most 75.00 -> 1.00 + 1 % rounded half up, at most 80.00", False),
        ('"0.55"', '"5.5"', "pay_till 0.01-250000: 0.55 % rounded down", True),
        ("round_to = 5", "round_to = 1", "-> 1.25 % rounded up to 1.00", False),
        ('"tax-vat"', '"tax-other"', "paid to tax-other", False),
        ('"1.5"', "15", "-> 15 % rounded half up from 101.00 / 40.00 from 2,500.01, added to the amount", True),
    ],
)
def test_changed_rate_or_tax_is_described(old, new, text, is_unusual):
    changes = tariff_changes(parse_tariff(RAW, "t"), tariff_of(TAXED.replace(old, new).encode(), "t"))
    (line,) = changes.lines
    assert text in line
    assert bool(changes.unusual) == is_unusual
