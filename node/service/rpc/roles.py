"""Defines the roles that certificates carry, and which role may call which method.

A method that no table lists is refused to everyone. Products add their permissions when they are installed.
"""

from __future__ import annotations

from collections.abc import Mapping, Set

CARE, ANALYST, FINANCE, OPERATIONS, BUSINESS = "care", "analyst", "finance", "operations", "business"
AUDITOR = "auditor"  # only reads
COMPLIANCE = "compliance"  # only reads, so that the ledger never records that a compliance officer has acted
CONSOLE = "review"  # the console's own process, which reads, anchors its audit log and sets legal freezes
CONNECTOR = "connector"  # the process that calls outside partners
STAFF = frozenset({CARE, ANALYST, FINANCE, OPERATIONS})
APPROVERS = frozenset({FINANCE, OPERATIONS})
ALL_METHODS = "*"

Permissions = Mapping[str, Mapping[str, Set[str]]]
"""The allowed roles, by a service's full name and then by a space-separated list of method names."""

ROLES_BY_SERVICE: dict[str, frozenset[str]] = {}
ROLES_BY_METHOD: dict[str, frozenset[str]] = {}


def grant(permissions: Permissions) -> None:
    for service, table in permissions.items():
        for methods, roles in table.items():
            for method in methods.split():
                granted = ROLES_BY_SERVICE if method == ALL_METHODS else ROLES_BY_METHOD
                key = service if method == ALL_METHODS else f"/{service}/{method}"
                granted[key] = granted.get(key, frozenset()) | frozenset(roles)


def roles_allowed(path: str) -> frozenset[str]:
    """Return the roles that may call the method with this path, /SERVICE/METHOD."""
    service = path.lstrip("/").partition("/")[0]
    return ROLES_BY_SERVICE.get(service, frozenset()) | ROLES_BY_METHOD.get(path, frozenset())


grant({
    "kibubu.ledger.v1.LedgerService": {
        ALL_METHODS: {"operator"},
        "LookupAccounts": STAFF | {CONSOLE, AUDITOR, COMPLIANCE},
        "GetCustomerStatement": STAFF | {AUDITOR, COMPLIANCE},
        "GetTrialBalance": {FINANCE, COMPLIANCE},
        "UpdateAccounts": {CARE, ANALYST},
        "CreateAccounts": {OPERATIONS},
    },
    "kibubu.payments.v1.PaymentsService": {
        ALL_METHODS: {"operator", "edge"}, "LookupPayment": STAFF | {AUDITOR, COMPLIANCE},
    },
    "kibubu.screens.v1.ScreenReadsService": {ALL_METHODS: {"operator", "edge"}},
    "kibubu.feed.v1.FeedService": {ALL_METHODS: {"operator", "auditor", "outbox"}, "Follow": {CONSOLE}},
    "kibubu.feed.v1.OutboxService": {ALL_METHODS: {"outbox"}},
    "kibubu.review.v1.ReviewService": {ALL_METHODS: {"operator"}},
    "kibubu.config.v1.ConfigService": {
        ALL_METHODS: {"operator"},
        "PutDocument": {FINANCE},
        "PreviewDocument GetTariff QuoteTariff ListDocuments": APPROVERS,
        "GetDocument ListProposals GetProposal DecideProposal": APPROVERS | {CARE},
        "ListApprovals GetApproval": STAFF,
    },
    "kibubu.staff.v1.StaffService": {
        ALL_METHODS: {"operator"}, "TextAgain": {CARE}, "AnchorAuditLog ListAuditLogAnchors": {CONSOLE},
    },
    "kibubu.audit.v1.AuditService": {ALL_METHODS: {"operator", "auditor"}},
    "kibubu.admin.v1.AdminService": {ALL_METHODS: {"operator"}, "GetStatus TransferLeadership": {OPERATIONS}},
    "kibubu.business.v1.KeysService": {
        ALL_METHODS: {"operator"}, "PutKey ListKeys": {OPERATIONS, BUSINESS}, "GetBusinessAccount": STAFF,
    },
    "kibubu.business.v1.CredentialsService": {ALL_METHODS: {"operator", "api"}, "CheckCredential": {BUSINESS}},
    "kibubu.business.v1.AccountsService": {
        ALL_METHODS: {"operator", "api"}, "GetAccount GetEntry ListStatementLines GetPayoutBatch": {BUSINESS},
    },
    "kibubu.business.v1.OperationsService": {
        ALL_METHODS: {"operator", "api"}, "SubmitOperations GetOperations ListOperations DecideOperation": {BUSINESS},
    },
    "kibubu.business.v1.CallbacksService": {
        ALL_METHODS: {"operator", "api"},
        "ListDeliveries": STAFF | {BUSINESS},
        "GetAddresses RegisterAddresses ResendDeliveries SwitchAddressOn": {BUSINESS},
    },
    "kibubu.business.v1.CourierService": {ALL_METHODS: {"api"}},
    "grpc.health.v1.Health": {ALL_METHODS: {"operator", "edge", "api", "node", "prometheus", CONNECTOR}},
    "grpc.reflection.v1alpha.ServerReflection": {ALL_METHODS: {"operator"}},
})  # fmt: skip
