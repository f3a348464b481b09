"""Declares the customers product."""

from __future__ import annotations

from kibubu.customers.v1 import customers_pb2_grpc, personal_data_pb2_grpc
from kibubu.raft.v1 import raft_pb2

from node.ledger.ruleset import ATOMIC_GROUPS
from node.payments.tariff_changes import Changes
from node.products.customers.api import ChangeAccountKind, RegisterCustomerKind
from node.products.customers.records import CustomerStates, DecisionLog
from node.products.customers.rules.personal_data import ERASURE, HOLD_RELEASE, other_open_wallets
from node.products.customers.servicer.customers import CustomersServicer
from node.products.customers.servicer.personal_data import PersonalDataServicer
from node.service.accounts import customer_settings
from node.service.operations.kinds import OrderKind
from node.service.payments.holdings import Holdings
from node.service.product import NodeParts, Product, Service, Setting
from node.service.rpc.roles import ALL_METHODS, CARE
from node.service.settings.documents import DocumentChanges


def _api_orders(parts: NodeParts) -> dict[str, OrderKind]:
    states, decisions = CustomerStates(parts.view), DecisionLog(parts.view, parts.admission, parts.guard)
    return {
        "register_customer": RegisterCustomerKind(states, decisions),
        "change_account": ChangeAccountKind(states, decisions),
    }


def _describe_settings(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    present.check_readable(put, "default_tier", ATOMIC_GROUPS)
    customer_settings.check_tiers(customer_settings.settings_from(put.body), present.store.tiers)
    return present.of_table(put)


PRODUCT = Product(
    holdings=Holdings(wallets=other_open_wallets),
    settings=[Setting(customer_settings.KIND, customer_settings.check_document, _describe_settings)],
    services=[
        Service(customers_pb2_grpc.add_CustomersServiceServicer_to_server, CustomersServicer),
        Service(personal_data_pb2_grpc.add_PersonalDataServiceServicer_to_server, PersonalDataServicer),
    ],
    approval_policies=[HOLD_RELEASE, ERASURE],
    permissions={
        "kibubu.customers.v1.CustomersService": {
            ALL_METHODS: {"operator"},
            "GetStanding Register CheckPin CheckIdNumber SetPin Cancel": {"edge"},
            "GetRegistration LookupIdNumber RecordId": {CARE},
        },
        "kibubu.customers.v1.PersonalDataService": {ALL_METHODS: {"operator"}},
    },
    api_orders=_api_orders,
)
