"""Declares the fraud review product."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from node.payments.tariff_changes import Changes
from node.products.fraud_review.rules import labels
from node.products.fraud_review.rules.lists import FRAUD_LIST
from node.products.fraud_review.rules.queue import FRAUD
from node.service.payments.holdings import Holdings
from node.service.product import Product, Setting
from node.service.rpc.roles import ANALYST, CONSOLE
from node.service.settings.documents import DocumentChanges


def _describe_label(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    changes = present.of_table(put)
    if present.store.lookup_payment(int(put.key, 16)) is None:
        changes.add("no payment has this ID, so the label has no effect")
    return changes


PRODUCT = Product(
    holdings=Holdings(none_because="it keeps only reserved payments"),
    settings=[Setting(labels.KIND, labels.check_document, _describe_label)],
    approval_policies=[FRAUD, FRAUD_LIST],
    permissions={
        "kibubu.review.v1.ReviewService": {
            "ListHeldPayments GetHeldPayment": {ANALYST, CONSOLE},
            "ListLabels": {CONSOLE},
            "DecideHeldPayment ListWaitingPayments": {ANALYST},
        },
        "kibubu.config.v1.ConfigService": {
            "GetFraudLists ChangeFraudList GetDocument PutDocument ListProposals GetProposal DecideProposal": {ANALYST}
        },
    },
)
