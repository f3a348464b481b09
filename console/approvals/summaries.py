"""This module translates the ledger's summary of a proposal. Text that it does not know stays in English."""

from __future__ import annotations

from kibubu.config.v1 import config_pb2

from console.languages import N_
from console.web.context import RequestContext

KINDS = {
    "api_key": N_("API key"), "api_account": N_("Business account"), "identity": N_("ID correction"),
    "new_account": N_("New account"), "overdraft": N_("Overdraft limit"), "pin": N_("New PIN"),
    "tier": N_("Change tier"), "number": N_("Detach a number"), "unfreeze": N_("Unfreeze"), "unblock": N_("Unblock"),
    "close": N_("Close the account"), "flags": N_("Account settings"), "transfer": N_("Transfer by the operator"),
    "fraud_list": N_("Fraud list"),
    "issue": N_("Issue float"), "redemption": N_("Redeem float"),
}  # fmt: skip
_DOCUMENTS = {
    "tariff": N_("Tariff {key}"), "tiers": N_("Tiers"), "rates": N_("Exchange rate {key}"),
    "interest": N_("Interest {key}"), "allowances": N_("Daily allowance without approval, {key}"),
    "protection": N_("Customer protection {key}"),
}  # fmt: skip
# The names of facts that no other page uses, so that they reach the catalogues.
_NAMES = (
    N_("Accounts"), N_("Requests a second"), N_("Identical requests"), N_("May collect from its own accounts"),
    N_("New secret"), N_("Approval needed above"), N_("Reason for the freeze"), N_("Warning"), N_("Similar float"),
)  # fmt: skip
_UNLIMITED = (N_("No daily limit"), N_("No limit"), N_("No payment needs approval"))
_VALUES = frozenset({
    *_UNLIMITED, N_("Yes"), N_("No"), N_("Not recorded"), N_("Not listed"), N_("Treated as retries"), N_("Rejected"),
    N_("Paid again"), N_("Collect"), N_("Pay out"), N_("Read"), N_("Reverse"), N_("Approve"),
    N_("This is a cheque. Check that it has cleared."), N_("This line may be reversed, or may reverse another."),
    N_("Other float may be for the same bank line."), N_("The bank gave this line no reference."),
})  # fmt: skip


def document_of(proposal: config_pb2.Proposal) -> tuple[str, str]:
    """Return the kind and key of the proposal's document, or empty strings if it does not change a document."""
    words = proposal.what.split(" ")
    return (words[1], words[2]) if len(words) == 3 and words[0] == "document" else ("", "")


def title_of(ctx: RequestContext, proposal: config_pb2.Proposal) -> str:
    if proposal.kind in KINDS:
        return f"{ctx.say(KINDS[proposal.kind])}: {proposal.subject}"
    kind, key = document_of(proposal)
    return ctx.say(_DOCUMENTS[kind], key=key) if kind in _DOCUMENTS else proposal.what


def facts_of(ctx: RequestContext, proposal: config_pb2.Proposal) -> list[tuple[str, str, str, bool]]:
    """Return each fact's name, its value, the value that it replaces, and whether the checker should notice it."""

    def translated(text: str) -> str:
        return "; ".join(ctx.say(one) if one in _VALUES else one for one in text.split("; "))

    return [
        (
            ctx.say(one.name), translated(one.value), translated(one.before),
            bool(one.before) or one.name == "Warning" or any(words in one.value for words in _UNLIMITED),
        )
        for one in proposal.facts
    ]  # fmt: skip
