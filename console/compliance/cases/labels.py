"""This module holds the labels of cases, which templates translate. A rule or figure without one shows its name."""

from __future__ import annotations

from console.compliance.cases.alerts import DISMISSED, MONITORING, OPEN, REPORTED, REPORTING, SANCTIONS, THRESHOLD
from console.languages import N_

KINDS = {SANCTIONS: N_("Sanctions match"), MONITORING: N_("Suspicious activity"), THRESHOLD: N_("Threshold report")}
STATUSES = {
    OPEN: (N_("Under review"), "wait"),
    REPORTING: (N_("Report in preparation"), "wait"),
    REPORTED: (N_("Report filed"), "good"),
    DISMISSED: (N_("Closed without a report"), ""),
}
EVENTS = {
    "took": N_("took the case"),
    "released": N_("released the case"),
    "noted": N_("added a note"),
    "request_lift": N_("asked to lift the freeze"),
    "approve_lift": N_("lifted the freeze"),
    "withdraw_lift": N_("kept the freeze"),
    REPORTING: N_("decided to report"),
    REPORTED: N_("filed the report"),
    DISMISSED: N_("closed the case without a report"),
}
RULES = {
    "customer_on_list": N_("A customer resembles a listed party"),
    "outside_party_on_list": N_("The other party of a payment resembles a listed party"),
    "structuring": N_("Payments just below a limit"),
    "pass_through": N_("Money passed on quickly"),
    "many_senders": N_("Many senders to one account"),
    "dormant": N_("A dormant account became active"),
    "commission_ring": N_("An agent's deposits and withdrawals form a ring"),
    "large_cash": N_("Cash above the reporting threshold"),
}
FIGURES = {
    "payments": N_("Payments"),
    "total_minor": N_("Total"),
    "limit_minor": N_("Limit"),
    "received_minor": N_("Received"),
    "day_total_minor": N_("Total of the day"),
    "all_deposits": N_("All deposits of the agent"),
    "senders": N_("Senders"),
    "idle_days": N_("Days without activity"),
}
