"""Finds the products and installs their declarations in the tables of the lower layers.

Every folder under products/ is a product, so there is no list to edit. Importing this module installs them all, once
for the process.
"""

from __future__ import annotations

import importlib
import pkgutil

from node import products
from node.payments import kinds, tariffs
from node.service import supervision
from node.service.accounts.status import CLOSING_CHECKS
from node.service.approvals import maker_checker_rules
from node.service.operations.approvals import PAYOUT
from node.service.operations.parties import DELEGATIONS
from node.service.payments import extensions, holdings
from node.service.payments.history import REFERENCE_FINDERS
from node.service.payments.parties import PARTY_FINDERS
from node.service.product import Product, Setting
from node.service.rpc import roles
from node.service.settings import documents as document_kinds
from node.service.settings.documents import DESCRIBERS
from node.service.statements import customer_statements


def _install(product: Product) -> Product:
    for payment in product.payment_types:
        terms = payment.terms
        kinds.register(terms, payment.variants)
        customer_statements.WORDS[terms.kind] = payment.statement_texts
        if terms.is_priced and terms.priced_as is None:
            tariffs.add_kind(terms.kind)
        if payment.make_order is not None:
            extensions.ORDER_MAKERS[terms.kind] = payment.make_order
        if payment.find_original is not None:
            extensions.ORIGINAL_FINDERS[terms.kind] = payment.find_original
        if payment.find_outside_party is not None:
            PARTY_FINDERS[terms.kind] = payment.find_outside_party
    for setting in product.settings:
        _install_setting(setting)
    customer_statements.TRANSFER_WORDS.update(product.transfer_texts)
    roles.grant(product.permissions)
    extensions.PRODUCT_RULES.extend(product.payment_rules)
    extensions.MERCHANT_NOTES.extend(product.merchant_notes)
    REFERENCE_FINDERS.extend(product.reference_finders)
    extensions.REVERSAL_FINDERS.extend(product.reversal_finders)
    holdings.declare(product.holdings)
    CLOSING_CHECKS.extend(filter(None, [product.holdings.check_closing]))
    DELEGATIONS.extend(product.delegations)
    supervision.PAUSABLE.update(product.jobs)
    supervision.PAUSED_BY_RESTORE.update(product.paused_by_restore)
    return product


def _install_setting(setting: Setting) -> None:
    if setting.kind in document_kinds.KINDS:
        raise ValueError(f"the configuration document {setting.kind} is declared twice")
    document_kinds.KINDS[setting.kind] = setting.validate
    if setting.describe_change is not None:
        DESCRIBERS[setting.kind] = setting.describe_change


def _check_maker_checker_rules(key: str, body: bytes) -> str:
    return maker_checker_rules.check_document(key, body, frozenset(document_kinds.KINDS))


# These belong to no product, but their layers are above the settings layer.
_install_setting(Setting(maker_checker_rules.KIND, _check_maker_checker_rules))
_install_setting(Setting(maker_checker_rules.ALLOWANCES_KIND, maker_checker_rules.check_allowances_document))
_install_setting(Setting(customer_statements.STYLE_KIND, customer_statements.check_style_document))
_install_setting(Setting(supervision.KIND, supervision.check_document, supervision.describe_change))

PRODUCTS: dict[str, Product] = {
    name: _install(importlib.import_module(f"{products.__name__}.{name}.product").PRODUCT)
    for name in sorted(module.name for module in pkgutil.iter_modules(products.__path__))
}
APPROVAL_POLICIES = [PAYOUT, *(policy for product in PRODUCTS.values() for policy in product.approval_policies)]
