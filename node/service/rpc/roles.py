"""The roles in the certificates of the console's people, and which methods each may call besides those of its own."""

from __future__ import annotations

from collections.abc import Mapping

CARE, ANALYST, FINANCE, OPERATIONS, BUSINESS = "care", "analyst", "finance", "operations", "business"
CONSOLE = "review"  # the process itself, which only reads
STAFF = frozenset({CARE, ANALYST, FINANCE, OPERATIONS})
_SECOND_PERSONS = frozenset({FINANCE, OPERATIONS})

_BY_SERVICE: Mapping[str, Mapping[str, frozenset[str] | set[str]]] = {
    "ledger.v1.LedgerService": {
        "LookupAccounts": STAFF | {CONSOLE},
        "GetCustomerStatement": STAFF,
        "GetTrialBalance": {FINANCE},
        "UpdateAccounts": {CARE, ANALYST},
        "CreateAccounts": {OPERATIONS},
    },
    "payments.v1.PaymentsService": {"LookupPayment": STAFF},
    "customers.v1.CustomersService": {"GetRegistration": {CARE}},
    "feed.v1.FeedService": {"Follow": {CONSOLE}},
    "review.v1.ReviewService": {
        "ListHeldPayments GetHeldPayment": {ANALYST, CONSOLE},
        "ListLabels": {CONSOLE},
        "DecideHeldPayment": {ANALYST},
        "ListReversals": STAFF,
        "ProposeReversal": {CARE},
        "DecideReversal": {CARE, FINANCE},
    },
    "config.v1.ConfigService": {
        "PutDocument": {FINANCE},
        "PreviewDocument GetTariff QuoteTariff ListDocuments": _SECOND_PERSONS,
        "GetDocument ListProposals GetProposal DecideProposal": _SECOND_PERSONS | {CARE},
    },
    "bulk.v1.BulkService": {"SubmitBatch SubmitBatchPage DecideBatch PayRows GetBatch ListBatches": _SECOND_PERSONS},
    "staff.v1.StaffService": {"MoveFloat PayInterest": {FINANCE}, "TextAgain": {CARE}},
    "admin.v1.AdminService": {"GetStatus TransferLeadership": {OPERATIONS}},
    "business.v1.KeysService": {"PutKey ListKeys": {OPERATIONS, BUSINESS}, "GetBusinessAccount": STAFF},
    "business.v1.CredentialsService": {"CheckCredential": {BUSINESS}},
    "business.v1.AccountsService": {"GetAccount": {BUSINESS}},
    "business.v1.OperationsService": {"SubmitOperations GetOperations ListOperations DecideOperation": {BUSINESS}},
    "business.v1.CallbacksService": {
        "ListDeliveries": STAFF | {BUSINESS},
        "GetAddresses RegisterAddresses ResendDeliveries SwitchAddressOn": {BUSINESS},
    },
}
ROLES_BY_METHOD = {
    f"/kibubu.{service}/{method}": frozenset(roles)
    for service, table in _BY_SERVICE.items()
    for methods, roles in table.items()
    for method in methods.split()
}
