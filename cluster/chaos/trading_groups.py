"""Defines the agents, shops and customers of a chaos run, in separate groups that can trade concurrently."""

from __future__ import annotations

from dataclasses import dataclass

from cluster.setup import demo
from cluster.setup.demo import DemoAccount
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import AccountKind

GROUP_COUNT = 6
OPENING_MINOR = 50_000_000
_UGX_ISSUANCE = next(one for one in demo.ABROAD if one.value == "UGX/issuance")
_SYSTEM = (
    _UGX_ISSUANCE,
    DemoAccount("Fees", "system", "UGX/fees", AccountKind.FEE_REVENUE, ledger=demo.LEDGER_UGX),
    DemoAccount("Excise duty", "system", "UGX/excise", AccountKind.EXCISE_DUTY, ledger=demo.LEDGER_UGX),
)


@dataclass(frozen=True, slots=True)
class TradingGroup:
    customers: tuple[str, str, str]
    agents: tuple[str, str]
    till: str
    shop_phone: str
    abroad: str
    senders: tuple[str, str]  # in Uganda, where a send may be stopped
    is_challenged: bool  # Whether its customers get step-up challenges.


def groups() -> list[TradingGroup]:
    return [
        TradingGroup(
            (f"2547410{n:03}01", f"2547410{n:03}02", f"2547410{n:03}03"), (f"31{n:03}", f"32{n:03}"), f"51{n:04}",
            f"2547420{n:03}01", f"2567740{n:03}01", (f"2567741{n:03}01", f"2567741{n:03}02"), n > GROUP_COUNT // 2,
        )
        for n in range(1, GROUP_COUNT + 1)
    ]  # fmt: skip


def create_groups(caller: Caller) -> dict[str, int]:
    """Create all groups' accounts if needed, and return their account numbers by handle."""
    accounts = list(_SYSTEM)
    for group in groups():
        kinds = [(AccountKind.CUSTOMER, "msisdn", one, "") for one in group.customers]
        kinds += [(AccountKind.AGENT, "agent", one, f"2547430{one}") for one in group.agents]
        kinds.append((AccountKind.TILL, "till", group.till, group.shop_phone))
        accounts += [
            DemoAccount(f"T {value}", key, value, kind, pin=demo.DEMO_PIN, opening_minor=OPENING_MINOR, phone=phone)
            for kind, key, value, phone in kinds
        ]
        accounts += [_ugandan(group.abroad), *(_ugandan(one, OPENING_MINOR) for one in group.senders)]
    numbers = demo.create_accounts(caller, accounts)
    return {handle: number for handle, number in numbers.items() if handle.isdecimal()}  # Omit the system accounts.


def _ugandan(msisdn: str, opening_minor: int = 0) -> DemoAccount:
    return DemoAccount(
        f"T {msisdn}", "msisdn", msisdn, AccountKind.CUSTOMER, pin=demo.DEMO_PIN, opening_minor=opening_minor,
        ledger=demo.LEDGER_UGX,
    )  # fmt: skip


def never_challenged() -> list[str]:
    """Return the phone numbers of the groups that get no step-up challenges."""
    return [one for group in groups() if not group.is_challenged for one in (*group.customers, *group.senders)]
