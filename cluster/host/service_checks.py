"""Asks the ledger whether a customer can register and pay now, and is protected. It only reads."""

from __future__ import annotations

import time
import tomllib
from collections.abc import Collection, Iterator
from typing import Any

from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2

from cluster.host.findings import OK, PROBLEM, WARNING, Finding, or_ok
from cluster.profile.products import TARIFF_TABLES
from cluster.profile.reading import Profile
from cluster.setup.first_accounts import look_up
from cluster.setup.system_accounts import REIMBURSEMENTS
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.columns import AccountFlag

_ESSENTIAL = ("send_money", "cash_in", "cash_out")
_USUAL = ("pay_till", "pay_bill")
_ACCOUNTS = {"buy_airtime": "airtime", "send_to_unregistered": "vouchers", "remittance": "liquidity"}
_WITH_TERMS = ("savings", "overdraft", "standing_orders")
_ROUTES = {"airtime": "airtime", "utilities": "billers", "other_wallets": "wallets", "bank_transfers": "banks"}
_APPLY = "run `kibubu profile apply`, and have its proposals approved"


class ServiceChecks:
    def __init__(self, caller: Caller, currency: str, profile: Profile | None) -> None:
        self._caller, self._currency, self._profile = caller, currency, profile
        self._ledger, self._products = CURRENCIES[currency].number, profile.products if profile else ()

    def findings(self, *, routes_airtime: bool) -> list[Finding]:
        """`routes_airtime` says whether the nodes send airtime purchases to partners. Raises KibubuError."""
        tariff = ask_leader(self._caller, config_pb2.GetTariffRequest(currency=self._currency))
        priced = [table.kind for table in tariff.tables if not table.is_commission]
        products = [one for one in self._products if one != "airtime" or routes_airtime]
        payments = [*self._prices(priced), *self._accounts(tariff, priced), *self._terms(products), *self._rates()]
        payments = or_ok(payments, "payments", f"{len(priced)} kinds have a price in {self._currency} today")
        if "buy_airtime" in priced and not routes_airtime:
            remedy = "unless a program of your own delivers it, set `airtime.provider`: docs/operate/airtime.md"
            payments.append(Finding(WARNING, "payments", "airtime is charged, but sent to no partner", remedy))
        return [
            *or_ok(list(self._registration()), "registration", "a customer can register, and deposit at an agent"),
            *payments,
            self._protection(),
        ]

    def _protection(self) -> Finding:
        if not self._in_force("protection"):
            text = "is off: customers cannot report fraud, and unusual payments do not wait"
            if self._profile and "protection" in self._profile.documents:
                return Finding(WARNING, "protection", text, f"check `protection.effective` in the profile, {_APPLY}")
            return Finding(WARNING, "protection", text, "turn the controls on: docs/staff/protection.md")
        (fund,) = look_up(self._caller, [("system", f"{self._currency}/{REIMBURSEMENTS}")], self._ledger)
        amount = CURRENCIES[self._currency].text(fund.credits_posted_minor - fund.debits_posted_minor)
        return Finding(OK, "protection", f"its document is in force, and {amount} is set aside for reimbursements")

    def _registration(self) -> Iterator[Finding]:
        rules = self._content("customers", self._currency)
        is_self_service = bool(rules.get("self_registration_tier"))
        remedy = "load the documents `tiers` and `customers`: docs/concepts/customers.md"
        remedy = f"check [customers] in the profile, {_APPLY}" if self._profile else remedy
        # The node accepts this document only if the tiers that it names exist.
        if not (rules.get("tier_by_id") and (is_self_service or rules.get("agent_registrations_day_max") != 0)):
            yield Finding(PROBLEM, "registration", f"nobody can register in {self._currency}", remedy)
        elif not rules.get("default_tier"):
            text = "a customer whom staff register without a tier has no limits"
            yield Finding(WARNING, "registration", text, "set `default_tier` in the document `customers`")
        request = ledger_pb2.GetTrialBalanceRequest(ledgers=[self._ledger])
        rows = ask_leader(self._caller, request).rows
        if not any(row.kind == AccountKind.AGENT and row.credits_minor > row.debits_minor for row in rows):
            remedy = "run `kibubu account open agent`, and issue float: docs/operate/hosts/install.md"
            yield Finding(WARNING if is_self_service else PROBLEM, "registration", "no agent has float", remedy)

    def _prices(self, priced: Collection[str]) -> Iterator[Finding]:
        remedy = f"check [tariff] in the profile, {_APPLY}" if self._profile else "run `kibubu tariff load FILE`"
        if not priced:
            text = f"no tariff in {self._currency} is in force today, so every payment is refused"
            yield Finding(PROBLEM, "payments", text, remedy)
            return
        levels = dict.fromkeys(_ESSENTIAL, PROBLEM)
        if self._profile is None:
            levels |= dict.fromkeys(_USUAL, WARNING)
        else:
            disabled = {kind for name, kinds in TARIFF_TABLES.items() if name not in self._products for kind in kinds}
            for kind, table in self._profile.documents["tariff"].items():
                if isinstance(table, dict) and "bands" in table and kind not in disabled:
                    levels[kind] = PROBLEM
        for kind, level in levels.items():
            if kind not in priced:
                yield Finding(level, "payments", f"{kind} has no price today, so it is refused", remedy)

    def _accounts(self, tariff: config_pb2.GetTariffResponse, priced: Collection[str]) -> Iterator[Finding]:
        names = ["issuance", "fees", "excise", *(name for kind, name in _ACCOUNTS.items() if kind in priced)]
        names += ["commissions"] * any(table.is_commission for table in tariff.tables)
        of_taxes = {tax.account for tax in tariff.taxes}
        handles = sorted({f"{self._currency}/{name}" for name in names} | of_taxes)
        found = look_up(self._caller, [("system", handle) for handle in handles], self._ledger)
        if missing := [handle for handle, one in zip(handles, found, strict=True) if not one.account_number]:
            remedy = _APPLY if self._profile else "finish `kibubu host begin`, or run `kibubu account open`"
            if any("/tax-" in handle for handle in missing):
                open_tax = "open each tax account with `kibubu tariff open-tax`"
                remedy = open_tax if all("/tax-" in handle for handle in missing) else f"{remedy}; {open_tax}"
            yield Finding(PROBLEM, "payments", f"system accounts are missing: {', '.join(missing)}", remedy)
        for handle, one in zip(handles, found, strict=True):
            if one.flags & (AccountFlag.FROZEN | AccountFlag.CLOSED):
                text = f"system:{handle} is frozen or closed, so the payments that use it are refused"
                yield Finding(PROBLEM, "payments", text, "if it is frozen, run `kibubu account unfreeze`")
            elif handle in of_taxes and one.account_number and one.kind != AccountKind.EXCISE_DUTY:
                text = f"system:{handle} is not of kind excise_duty, so taxed payments are refused"
                yield Finding(PROBLEM, "payments", text, "name another account for this tax in the tariff")

    def _terms(self, products: Collection[str]) -> Iterator[Finding]:
        for product in products:
            if product in _WITH_TERMS and not self._in_force(product):
                yield Finding(PROBLEM, "payments", f"{product} is enabled, but has no terms in force", _APPLY)
            elif product in _ROUTES and not self._in_force("rails").get(_ROUTES[product]):
                remedy = "add a partner (docs/operate/connector.md), or remove it from the profile's `products`"
                yield Finding(PROBLEM, "payments", f"{product} is enabled, but has no route to a partner", remedy)

    def _rates(self) -> Iterator[Finding]:
        rates, remedy = self._listed("rates"), "load a current rate with `kibubu document put rates`"
        if not rates and "remittances" in self._products:
            yield Finding(PROBLEM, "payments", "remittances are enabled, but there is no exchange rate", remedy)
        for rate in rates:
            if 0 < self._content("rates", rate.key).get("age_s_max", 0) < time.time() - rate.timestamp_ns / 1e9:
                yield Finding(PROBLEM, "payments", f"the rate {rate.key} is too old to price a remittance", remedy)

    def _in_force(self, kind: str) -> dict[str, Any]:
        """Return the dated document that applies now. Its key ends with the time at which it takes effect."""
        now = f"{self._currency}/{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())}"
        keys = [one.key for one in self._listed(kind) if one.key <= now]
        return self._content(kind, max(keys)) if keys else {}

    def _listed(self, kind: str) -> list[config_pb2.Document]:
        request, found = config_pb2.ListDocumentsRequest(kind=kind), []
        while True:
            page = ask_leader(self._caller, request)
            found += [one for one in page.documents if one.key.startswith(self._currency)]
            if not page.next_page_token:
                return found
            request.page_token = page.next_page_token

    def _content(self, kind: str, key: str) -> dict[str, Any]:
        answer = ask_leader(self._caller, config_pb2.GetDocumentRequest(kind=kind, key=key))
        return tomllib.loads(answer.document.body.decode())
