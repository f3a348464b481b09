"""Tariffs that release 0.3.0 could read give the same prices, legs and settings digest as in that release."""

import hashlib
import random
from datetime import date

from node.payments.plan import Parties, pack_legs
from node.payments.tariffs import parse_tariff
from node.storage.tariff_files import load_tariffs

# The result of `results_digest` with the source of 0.3.0.
RELEASED = "9098fee89c0e235007e55cdcbfc73854d4720b376bb44187792377a59bdb19ac"


def random_tariff(rng):
    def table(columns=1, **keys):
        ends = sorted(rng.sample(range(9_000), 6))
        fees = [[f"{one / 100:.2f}" for one in sorted(rng.sample(range(9_999), 5))] for _ in range(columns)]
        return keys | {"bands": [[low + 1, *rest] for low, *rest in zip(ends, ends[1:], *fees, strict=False)]}

    raw = {
        "currency": "KES", "ledger": 404, "effective_date": date(2024, 1, 1), "utc_offset_minutes": 180,
        "excise_percent": rng.randint(0, 100), "cash_out": table(), "commission": {"cash_out": table()},
        "pay_bill": table(2, bearer="shared"), "buy_airtime": table(bearer="business"),
        "pay_till": table(bearer="shared", customer_percent=rng.randint(0, 100)),
    }  # fmt: skip
    return parse_tariff(raw, "random")


def results_digest():
    rng, digest, parties = random.Random(54), hashlib.sha256(), Parties(1, 2, 3, 4, 404, 5, 2)
    for tariff in (*load_tariffs().dated, *(random_tariff(rng) for _ in range(40))):
        digest.update(repr(tariff).encode())
        for kind, table in tariff.tables.items():
            borders = table.minimum_minor, *table.uppers_minor, *tariff.commissions.get(kind, table).uppers_minor
            for minor in (border + step for border in borders for step in (-1, 0, 1)):
                for bearer in ("", "customer", "business", "shared"):
                    fee = tariff.fee(kind, minor, bearer)
                    digest.update(
                        repr(fee and (fee[:5], pack_legs(9, 2, minor, fee, parties, reference=b"A"))).encode()
                    )
    return digest.hexdigest()


def test_existing_tariffs_give_the_released_results():
    assert results_digest() == RELEASED
