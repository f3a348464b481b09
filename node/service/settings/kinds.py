"""Which documents a node knows, and the rules that the leader holds a new version to before it is proposed.

A kind's rule gets key and body, raises ValueError with field and rule, and returns the key that the document is filed
under. A document of an unknown kind would be read by nobody, so it is refused: a slip must not pass in silence. What a
version changes of what is in force is judged by document_changes.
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
        raise ValueError(f"key: a tariff is filed under its currency and date, {own_key}, not {key}")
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
