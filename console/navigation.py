"""This module defines each role's menu. The first item is the role's home page."""

from __future__ import annotations

from console.languages import N_
from kibubu_shared.admin.access.console_users import ANALYST, AUDITOR, BUSINESS, CARE, COMPLIANCE, FINANCE, OPERATIONS

STAFF = (CARE, ANALYST, FINANCE, OPERATIONS)
READ_ONLY = (AUDITOR, COMPLIANCE)  # change nothing in the ledger
READERS = (*STAFF, *READ_ONLY)  # may look at any account and payment
EVERYBODY = (*READERS, BUSINESS)
BY_TOKEN = "analyst by token"  # has no second factor, so it may see only held payments
_SEARCH, _HELD = ("/search", N_("Search")), ("/payments", N_("Held payments"))
_APPROVALS, _BULK = ("/approvals", N_("Approvals")), ("/bulk", N_("Bulk payments"))
_OUTGOING = "/outgoing", N_("Partners")
_PAYMENTS, _USERS, _TRAIL = ("/transactions", N_("Payments")), ("/users", N_("Users")), ("/trail", N_("Audit log"))
_OUTLETS = "/outlets", N_("Agents and tills")
_RETURNS, _INCIDENTS = ("/returns", N_("Regulatory returns")), ("/incidents", N_("Incidents"))
MENUS = {
    CARE: (_SEARCH, _PAYMENTS, ("/complaints", N_("Complaints")), _APPROVALS, _OUTGOING),
    ANALYST: (
        _HELD, ("/waiting-payments", N_("Waiting payments")), ("/fraud-reports", N_("Fraud reports")),
        ("/decisions", N_("Past decisions")), ("/lists", N_("Fraud lists")), _APPROVALS, _PAYMENTS, _SEARCH,
    ),
    AUDITOR: (_TRAIL, _PAYMENTS, _USERS, _SEARCH),
    COMPLIANCE: (
        ("/compliance/cases", N_("Cases")), ("/compliance/sanctions", N_("Sanctions")),
        _PAYMENTS, _SEARCH, _RETURNS,
        ("/compliance/thresholds", N_("Monitoring thresholds")),
        ("/compliance/settings", N_("Settings")), ("/compliance/log", N_("Compliance log")),
    ),
    BY_TOKEN: (_HELD,),
    FINANCE: (
        ("/books", N_("Trial balance")), ("/trust", N_("Trust account")), ("/revenue", N_("Revenue")),
        ("/commission", N_("Commission")), ("/savings", N_("Savings")),
        ("/float", N_("Float")), ("/interest", N_("Interest")), ("/prices", N_("Prices and limits")), _BULK, _APPROVALS,
        ("/overdrafts", N_("Overdrafts")), ("/protection", N_("Customer protection")), _RETURNS,
        ("/standing-orders", N_("Standing orders")), _OUTGOING, _PAYMENTS, _OUTLETS, _USERS, _SEARCH,
    ),
    OPERATIONS: (
        ("/overview", N_("Overview")), ("/nodes", N_("Nodes and gateways")), _PAYMENTS, _OUTLETS, _BULK,
        ("/keys", N_("API keys")), _USERS, _APPROVALS, _OUTGOING, _INCIDENTS, _TRAIL, _SEARCH,
    ),
    BUSINESS: (
        ("/business/today", N_("Today")), ("/business/statement", N_("Statement")),
        ("/business/search", N_("Search")), ("/business/pay", N_("Pay-outs")),
        ("/business/settle", N_("Settlement")), ("/business/poster", N_("QR poster")),
        ("/business/keys", N_("API keys")),
        ("/business/callbacks", N_("Callbacks")), ("/business/users", N_("Users")),
    ),
}  # fmt: skip
