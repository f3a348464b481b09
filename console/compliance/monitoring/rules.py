"""This module applies the monitoring rules to payments in log order. It reads no clock and no database.

A payment counts when its money moves. Amounts are summed for each person over all accounts that have the same ID
document and currency, and for each agent. docs/staff/transaction-monitoring.md describes the rules.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from msgspec import Raw

from console.compliance.cases.alerts import MONITORING, THRESHOLD, Alert
from console.compliance.monitoring.activity import (
    AMOUNT,
    DONE,
    HELD,
    OTHER,
    PLACE,
    RELEASED,
    TIME,
    Activity,
    Deposit,
    Entry,
    Movement,
    decode_deposits,
    decode_entries,
    encoded,
    expire,
    remember,
    take_back,
    total_minor,
)
from console.compliance.monitoring.thresholds import ENTRIES_MAX, Thresholds, ThresholdVersion, in_force
from console.index.tables import position_and_offset
from kibubu_client.currencies import currency_of_ledger
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.statuses import PaymentKind

PATTERNS = STRUCTURING, PASS_THROUGH, MANY_SENDERS, DORMANT, COMMISSION_RING = (
    "structuring", "pass_through", "many_senders", "dormant", "commission_ring",
)  # fmt: skip
LARGE_CASH = "large_cash"
CASH_ENTRIES_MAX = 1_000  # of one person on one day, in each direction
HELD_MAX, LINES_MAX, HOPS_MAX = 500, 50, 3
RETURNED_MAX, PLACES_MAX = 2 * ENTRIES_MAX, 200
HOUR_S, DAY_S = 3_600, 86_400
_CARRIED_PERCENT = 70  # a payment carries a deposit if it has this much of its amount, since fees take the rest
_CUSTOMER, _AGENT = int(AccountKind.CUSTOMER), int(AccountKind.AGENT)
_CASH_IN, _REDEEM_VOUCHER = int(PaymentKind.CASH_IN), int(PaymentKind.REDEEM_VOUCHER)
_RETURNS = frozenset({int(PaymentKind.REVERSAL), int(PaymentKind.REFUND)})


class _Day(NamedTuple):
    """A local day in one currency, and its thresholds."""

    start_s: int
    end_s: int
    thresholds: Thresholds


class Rules:
    def __init__(
        self, activity_of: Callable[[int], Activity], versions: Sequence[ThresholdVersion], alerts_from_s: int = 0
    ) -> None:
        """`activity_of` returns an account's record, which the rules change. Earlier payments raise no alerts."""
        self.alerts: list[Alert] = []
        self._activity_of, self._versions, self._alerts_from_s = activity_of, versions, alerts_from_s
        self._days: dict[int, _Day] = {}  # by ledger
        self._now_s = self._place = 0  # of the current payment

    def apply(self, movement: Movement) -> None:
        payer, payee = self._activity_of(movement.payer), self._activity_of(movement.payee)
        self._now_s, self._place = movement.time_s, movement.place
        if movement.kind in _RETURNS:
            if movement.state in (DONE, RELEASED):
                self._take_back(payee, movement.payee_minor, payer, movement.amount_minor)
        elif movement.state == DONE:
            self._count(movement, payer, payee)
        elif movement.is_reversed:
            self._take_back(payer, movement.amount_minor, payee, movement.payee_minor)
        elif movement.state == HELD:
            entry = movement.time_s, movement.amount_minor, movement.payee, movement.place
            remember(payer.held, entry, 0, HELD_MAX)
        else:
            self._place = _end_hold(payer, movement) or movement.place
            if movement.state == RELEASED:
                self._count(movement, payer, payee)

    def _day(self, ledger: int) -> _Day:
        day = self._days.get(ledger)
        if day is None or not day.start_s <= self._now_s < day.end_s:
            currency, now_ns = currency_of_ledger(ledger), self._now_s * 10**9
            start_s = currency.clock.midnight_ns(now_ns) // 10**9
            thresholds = in_force(self._versions, currency, currency.clock.date_of(now_ns))
            day = self._days[ledger] = _Day(start_s, start_s + DAY_S, thresholds)
        return day

    def _person(self, account: int, line: Activity) -> Activity:
        """Return the record in which an account's payments are summed."""
        if line.owner == account:
            return line
        person = self._activity_of(line.owner)
        if account not in person.lines and len(person.lines) < LINES_MAX:
            person.lines.append(account)
        return person

    def _count(self, movement: Movement, payer: Activity, payee: Activity) -> None:
        now_s, place = self._now_s, self._place
        paid = now_s, movement.amount_minor, payee.owner, place
        got = now_s, movement.payee_minor, payer.owner, place
        if payer.kind in (_CUSTOMER, _AGENT):
            self._dormant(movement.payer, payer, paid)
        if payer.owner == payee.owner:
            return  # between one person's accounts
        sender = self._person(movement.payer, payer) if payer.kind else payer
        receiver = self._person(movement.payee, payee) if payee.kind else payee
        if payer.kind == _CUSTOMER:
            self._structuring(payer, sender, sender.near_limit_out, paid, payer.limit_minor)
            self._pass_through(payer, sender, paid)
        if payee.kind == _CUSTOMER:
            self._structuring(payee, receiver, receiver.near_limit_in, got, payee.limit_minor)
            self._many_senders(payee, receiver, got)
        if movement.kind == _CASH_IN:
            self._structuring(payer, sender, sender.near_limit_out, paid, payee.limit_minor)
            receiver.cash_in = self._large_cash(payee, receiver, receiver.cash_in, receiver.cash_out, got)
            self._follow_deposit(payer, payee.owner, receiver, got)
        elif payee.kind == _AGENT and (payer.kind not in (0, _AGENT) or movement.kind == _REDEEM_VOUCHER):
            # The agent pays out cash. Float from a bank or from another agent is not a withdrawal.
            self._structuring(payee, receiver, receiver.near_limit_in, got, payer.limit_minor)
            if payer.kind:
                sender.cash_out = self._large_cash(payer, sender, sender.cash_out, sender.cash_in, paid)
                self._commission_ring(payee.owner, self._carried(payer, sender, paid))
            elif got[AMOUNT] >= self._thresholds(payee).large_cash_total_minor:
                self._alert(LARGE_CASH, payee, payee.owner, [got])  # the person who took the cash has no account
        elif sender.deposits:
            carried = self._carried(payer, sender, paid)
            if payee.kind and payee.ledger == payer.ledger:
                onward = (one for one in carried if len(one[5]) <= HOPS_MAX)
                receiver.deposits = sorted([*receiver.deposits, *onward])[-ENTRIES_MAX:]

    def _take_back(self, payer: Activity, paid_minor: int, payee: Activity, got_minor: int) -> None:
        """Undo a payment that was reversed or refunded. Its cash has changed hands, and stays in the day's sum."""
        if payer.kind:
            sender = self._activity_of(payer.owner)
            for entries in (payer.since_waking, sender.near_limit_out, sender.sent):
                take_back(entries, payee.owner, paid_minor)
        if payee.kind:
            receiver = self._activity_of(payee.owner)
            for entries in (receiver.near_limit_in, receiver.received):
                take_back(entries, payer.owner, got_minor)
            receiver.deposits = [one for one in receiver.deposits if one[1:3] != (got_minor, payer.owner)]

    def _thresholds(self, line: Activity) -> Thresholds:
        return self._day(line.ledger).thresholds

    # --- the rules ----------------------------------------------------------------------------------------------------

    def _structuring(
        self, line: Activity, person: Activity, entries: list[Entry], entry: Entry, limit_minor: int
    ) -> None:
        """Look for repeated payments in one direction that each use much of the customer's limit."""
        t = self._thresholds(line)
        limit_minor = min(limit_minor or t.structuring_limit_minor, t.large_cash_total_minor)
        since_s = self._now_s - t.structuring_days * DAY_S
        if not limit_minor * t.structuring_percent <= entry[AMOUNT] * 100 <= limit_minor * 100:
            expire(entries, since_s)
            return
        remember(entries, entry, since_s)
        count_min = t.structuring_agent_payments if line.kind == _AGENT else t.structuring_payments
        is_reached = len(entries) >= count_min and total_minor(entries) >= t.structuring_total_minor
        if is_reached and self._may_alert(STRUCTURING, person, since_s):
            self._alert(STRUCTURING, line, line.owner, entries, limit_minor=limit_minor)

    def _many_senders(self, line: Activity, person: Activity, entry: Entry) -> None:
        """Look for money from many people. This also keeps the receipts for the pass-through rule."""
        t = self._thresholds(line)
        if entry[AMOUNT] * ENTRIES_MAX < min(t.many_senders_total_minor, t.pass_through_total_minor):
            return  # even a full list of such payments would reach neither total
        remember(person.received, entry, self._now_s - max(t.many_senders_days, t.pass_through_days) * DAY_S)
        if len(person.received) < t.many_senders_senders:
            return
        since_s = self._now_s - t.many_senders_days * DAY_S
        recent = [one for one in person.received if one[TIME] >= since_s]
        # The feed does not identify the sender of a voucher or of a partner's payment, so each counts as another.
        senders = len({one[OTHER] or -one[PLACE] for one in recent})
        is_reached = senders >= t.many_senders_senders and total_minor(recent) >= t.many_senders_total_minor
        if is_reached and self._may_alert(MANY_SENDERS, person, since_s):
            self._alert(MANY_SENDERS, line, line.owner, recent, senders=senders)

    def _pass_through(self, line: Activity, person: Activity, entry: Entry) -> None:
        """Look for a person who pays most of their receipts on within hours."""
        t = self._thresholds(line)
        since_s, stay_s = self._now_s - t.pass_through_days * DAY_S, t.pass_through_hours * HOUR_S
        expire(person.received, self._now_s - max(t.many_senders_days, t.pass_through_days) * DAY_S)
        expire(person.sent, since_s)
        if not person.received or person.received[-1][TIME] < self._now_s - stay_s:
            return
        if entry[AMOUNT] * ENTRIES_MAX < t.pass_through_total_minor:
            return
        remember(person.sent, entry, since_s)
        if total_minor(person.sent) < t.pass_through_total_minor:
            return
        received = [one for one in person.received if one[TIME] >= since_s]
        passed_minor, ins, outs = _passed_on(received, person.sent, stay_s)
        received_minor = total_minor(received)
        if (
            passed_minor >= t.pass_through_total_minor
            and len(ins) >= t.pass_through_payments
            and passed_minor * 100 >= received_minor * t.pass_through_percent
            and self._may_alert(PASS_THROUGH, person, since_s)
        ):
            entries = sorted([*ins, *outs])
            self._alert(
                PASS_THROUGH, line, line.owner, entries, total_minor=passed_minor, received_minor=received_minor
            )

    def _dormant(self, account: int, line: Activity, entry: Entry) -> None:
        """Look for large payments from an account that has made none for months."""
        t = self._thresholds(line)
        idle_days = (self._now_s - (line.last_paid_s or line.created_s)) // DAY_S
        line.last_paid_s = self._now_s
        if idle_days >= t.dormant_idle_days:
            line.woke_s, line.idle_days, line.since_waking = self._now_s, idle_days, []
        if not line.woke_s:
            return
        if self._now_s <= line.woke_s + t.dormant_days * DAY_S:
            remember(line.since_waking, entry, 0)
            if total_minor(line.since_waking) < t.dormant_total_minor:
                return
            self._person(account, line)
            self._alert(DORMANT, line, line.owner, line.since_waking, idle_days=line.idle_days)
        line.woke_s, line.idle_days, line.since_waking = 0, 0, []

    def _large_cash(self, line: Activity, person: Activity, cash: Raw, opposite: Raw, entry: Entry) -> Raw:
        """Report a day's deposits, or its withdrawals, once they reach the threshold. Each is named in one alert.

        Return `cash` with the entry added. `opposite` is the person's cash in the other direction.
        """
        day, entries = self._day(line.ledger), decode_entries(cash)
        remember(entries, entry, day.start_s, CASH_ENTRIES_MAX)
        if person.cash_reported:
            kept = {one[PLACE] for one in (*entries, *decode_entries(opposite))}
            person.cash_reported = [place for place in person.cash_reported if place in kept]
        if (day_minor := total_minor(entries)) >= day.thresholds.large_cash_total_minor:
            reported = set(person.cash_reported)
            new = [one for one in entries if one[PLACE] not in reported] or [entry]
            person.cash_reported += [one[PLACE] for one in new]
            self._alert(LARGE_CASH, line, line.owner, new, day_total_minor=day_minor)
        return encoded(entries)

    def _follow_deposit(self, agent: Activity, owner: int, person: Activity, entry: Entry) -> None:
        day = self._day(agent.ledger)
        if day.start_s not in agent.deposits_by_day:
            since_s = day.start_s - day.thresholds.commission_ring_days * DAY_S
            agent.deposits_by_day = {at: count for at, count in agent.deposits_by_day.items() if at >= since_s}
        agent.deposits_by_day[day.start_s] = agent.deposits_by_day.get(day.start_s, 0) + 1
        expire(person.deposits, self._now_s - day.thresholds.commission_ring_hours * HOUR_S)
        person.deposits.append((*entry, owner, ()))
        del person.deposits[:-ENTRIES_MAX]

    def _carried(self, line: Activity, person: Activity, entry: Entry) -> list[Deposit]:
        """Remove and return the recent deposits whose money a payment takes along, oldest first."""
        expire(person.deposits, self._now_s - self._thresholds(line).commission_ring_hours * HOUR_S)
        left_minor, carried, kept = entry[AMOUNT], [], []
        for deposit in person.deposits:
            needed_minor = deposit[1] * _CARRIED_PERCENT // 100
            if needed_minor <= left_minor:
                left_minor -= needed_minor
                carried.append((*deposit[:5], (*deposit[5], entry[PLACE])))
            else:
                kept.append(deposit)
        person.deposits = kept
        return carried

    def _commission_ring(self, paying_agent: int, withdrawn: list[Deposit]) -> None:
        """Look for an agent whose deposits to the same people keep coming back as withdrawals, at any agent."""
        for number in dict.fromkeys(one[2] for one in withdrawn):
            agent = self._activity_of(number)
            t = self._thresholds(agent)
            since_s = self._now_s - t.commission_ring_days * DAY_S
            returned = decode_deposits(agent.returned)
            returned += [(self._now_s, one[1], paying_agent, *one[3:]) for one in withdrawn if one[2] == number]
            expire(returned, since_s)
            del returned[:-RETURNED_MAX]
            agent.returned = encoded(returned)
            if len(returned) < t.commission_ring_deposits:
                continue
            rounds = Counter(one[4] for one in returned)
            ring = [one for one in returned if rounds[one[4]] >= t.commission_ring_repeats]
            # If the list is full, it covers fewer days than the rule's period.
            first_s = returned[0][0] if len(returned) == RETURNED_MAX else since_s
            made = sum(count for start_s, count in agent.deposits_by_day.items() if start_s + DAY_S > first_s)
            is_reached = len(ring) >= t.commission_ring_deposits and len(ring) * 100 >= made * t.commission_ring_percent
            if is_reached and self._may_alert(COMMISSION_RING, agent, since_s):
                # Only the withdrawal's time is kept, so the period begins at the earliest time of its deposit.
                entries = [(one[0] - t.commission_ring_hours * HOUR_S, one[1], one[2], one[3]) for one in ring]
                self._alert(
                    COMMISSION_RING, agent, number, entries,
                    members={member for one in ring for member in (one[2], one[4])},
                    more_places=[place for one in ring for place in one[5]], all_deposits=made,
                )  # fmt: skip

    # --- alerts -------------------------------------------------------------------------------------------------------

    def _may_alert(self, rule: str, person: Activity, since_s: int) -> bool:
        """Return whether the rule's last alert about this person is older than its period, and note a new one."""
        if self._now_s < self._alerts_from_s or person.alerted_s.get(rule, 0) >= since_s:
            return False
        person.alerted_s[rule] = self._now_s
        return True

    def _alert(
        self, rule: str, line: Activity, subject: int, entries: list[Entry], *, members: Iterable[int] = (),
        more_places: Iterable[int] = (), **figures: int,
    ) -> None:  # fmt: skip
        if self._now_s < self._alerts_from_s:
            return
        places = sorted({*(one[PLACE] for one in entries), *more_places})
        self.alerts.append(Alert(
            key=f"{rule}:{subject}:{self._place}:{self._now_s}",  # after a restore, a place is used again
            kind=THRESHOLD if rule == LARGE_CASH else MONITORING, rule=rule, account=subject,
            currency=currency_of_ledger(line.ledger).letters,
            accounts=tuple(sorted({*self._activity_of(subject).lines, *members} - {subject})),
            places=tuple(places if rule == LARGE_CASH else places[-PLACES_MAX:]),
            from_ns=entries[0][TIME] * 10**9, to_ns=(self._now_s + 1) * 10**9 - 1,
            figures={"payments": len(entries), "total_minor": total_minor(entries), **figures},
        ))  # fmt: skip


def _end_hold(payer: Activity, movement: Movement) -> int:
    """Forget a held payment, and return the place under which the search index has it, or 0 if that is unknown."""
    wanted = movement.amount_minor, movement.payee, movement.held_position
    for at, (_, amount_minor, payee, place) in enumerate(payer.held):
        if (amount_minor, payee, position_and_offset(place)[0]) == wanted:
            del payer.held[at]
            return place
    return 0


def _passed_on(received: list[Entry], sent: list[Entry], stay_s: int) -> tuple[int, list[Entry], list[Entry]]:
    """Match payments with the receipts that came at most `stay_s` before them, oldest first.

    Return the matched amount, and the receipts and payments that take part.
    """
    passed_minor, at, used_minor = 0, 0, 0  # `used_minor` is the matched part of `received[at]`
    ins: dict[Entry, None] = {}
    outs: dict[Entry, None] = {}
    for payment in sent:
        left_minor = payment[AMOUNT]
        while left_minor and at < len(received) and received[at][TIME] <= payment[TIME]:
            receipt = received[at]
            if receipt[TIME] >= payment[TIME] - stay_s:
                part_minor = min(left_minor, receipt[AMOUNT] - used_minor)
                passed_minor, left_minor = passed_minor + part_minor, left_minor - part_minor
                ins[receipt] = outs[payment] = None
                if (used_minor := used_minor + part_minor) < receipt[AMOUNT]:
                    break
            at, used_minor = at + 1, 0
    return passed_minor, list(ins), list(outs)
