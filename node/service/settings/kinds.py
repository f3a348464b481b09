"""Lists the kinds of configuration document, with the validator that the leader runs before it proposes one.

A validator takes the key and the body, and returns the key to store the document under. It raises ValueError, naming
the field and the rule. An unknown kind is refused, because nothing would read it and a typing error would go unnoticed.
changes.py checks what a new version changes.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from node.ledger import tiers
from node.ledger.documents import tiers_in
from node.ledger.tiers import Tiers
from node.payments.tariff_changes import circle_text
from node.payments.tariffs import TariffError, tariff_of
from node.service.fraud import mode as fraud_mode
from node.service.fraud import rules as fraud_rules
from node.service.fraud import thresholds as fraud_thresholds
from node.service.settings import revoked_certificates

_log = logging.getLogger("kibubu.service")
Rule = Callable[[str, bytes], str]


def _tariff(key: str, body: bytes) -> str:
    try:
        tariff = tariff_of(body, "tariff")
    except TariffError as error:
        raise ValueError(str(error)) from error
    own_key = f"{tariff.currency}/{tariff.effective.isoformat()}"
    if key and key != own_key:
        raise ValueError(f"key: must be the tariff's currency and date, {own_key}, not {key}")
    circle = circle_text(tariff)
    if circle:
        _log.warning("tariff %s: %s", own_key, circle)
    return own_key


def _tiers(key: str, body: bytes) -> str:
    tiers_in(key or tiers.KEY, body, Tiers())
    return tiers.KEY


KINDS: dict[str, Rule] = {
    "tiers": _tiers,
    "tariff": _tariff,
    fraud_mode.KIND: fraud_mode.check_document,
    fraud_rules.KIND: fraud_rules.check_document,
    fraud_thresholds.KIND: fraud_thresholds.check_document,
    revoked_certificates.KIND: revoked_certificates.check_document,
}
"""The validator of each kind of configuration document. Products add theirs when they are installed."""
