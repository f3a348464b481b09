"""Which documents a node knows, and the rules that the leader holds a new version to before it is proposed.

A kind's rule gets key and body, raises ValueError with field and rule, and returns the key that the document is filed
under. A document of an unknown kind would be read by nobody, so it is refused: a slip must not pass in silence. What a
version changes of what is in force is judged by document_changes.
"""

from __future__ import annotations

import logging
import tomllib
from collections.abc import Callable

from node.ledger import tiers
from node.ledger.documents import tiers_in
from node.ledger.tiers import Tiers
from node.payments import billers, reversal_fees
from node.payments.rates import check_pair, parse_rate
from node.payments.tariff_changes import circle_text
from node.payments.tariffs import TariffError, tariff_of
from node.service.accounts import customer_settings
from node.service.approvals import allowances, maker_checker_rules
from node.service.fraud import mode as fraud_mode
from node.service.fraud import rules as fraud_rules
from node.service.fraud import thresholds as fraud_thresholds
from node.service.products.fraud_review import labels as review_labels
from node.service.products.treasury import interest
from node.service.settings import revoked_certificates
from node.service.statements import style as statement_style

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


def _rate(key: str, body: bytes) -> str:
    try:
        parse_rate(tomllib.loads(body.decode()))
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise ValueError(str(error)) from error
    return check_pair(key)


def _two_persons(key: str, body: bytes) -> str:
    return maker_checker_rules.check_document(key, body, frozenset(KINDS))


KINDS: dict[str, Rule] = {
    billers.KIND: billers.check_document,
    reversal_fees.KIND: reversal_fees.check_document,
    customer_settings.KIND: customer_settings.check_document,
    statement_style.KIND: statement_style.check_document,
    "rates": _rate,
    "tiers": _tiers,
    "tariff": _tariff,
    review_labels.KIND: review_labels.check_document,
    fraud_mode.KIND: fraud_mode.check_document,
    fraud_rules.KIND: fraud_rules.check_document,
    fraud_thresholds.KIND: fraud_thresholds.check_document,
    maker_checker_rules.KIND: _two_persons,
    allowances.KIND: allowances.check_document,
    interest.KIND: interest.check_document,
    revoked_certificates.KIND: revoked_certificates.check_document,
}
