"""Stops a payer from measuring a stranger's balance with payments that the payee's balance cap refuses.

Each such refusal reveals that the balance is above some amount. After a few, the payer gets the same refusal for every
payment to that payee for a while, whatever the balance is. The leader keeps the count in memory.
"""

from __future__ import annotations

from node.ledger.tiers import NS
from node.service.limits import CAP_PROBE_S, CAP_PROBES_AT_ONCE_MAX, CAP_PROBES_REMEMBERED_MAX

_PROBE_NS = CAP_PROBE_S * NS


class CapProbes:
    def __init__(self) -> None:
        self.forgiven_ns: dict[tuple[int, int], int] = {}  # When the refusals of each payer and payee stop counting.

    def is_barred(self, payer: int, payee: int, now_ns: int) -> bool:
        return self.forgiven_ns.get((payer, payee), 0) - now_ns > (CAP_PROBES_AT_ONCE_MAX - 1) * _PROBE_NS

    def note_refusal(self, payer: int, payee: int, now_ns: int) -> None:
        """Count a refusal, unless the payer was already barred and so has learnt nothing from it."""
        if not self.is_barred(payer, payee, now_ns):
            self.forgiven_ns[payer, payee] = max(self.forgiven_ns.pop((payer, payee), 0), now_ns) + _PROBE_NS
        if len(self.forgiven_ns) > CAP_PROBES_REMEMBERED_MAX:
            del self.forgiven_ns[next(iter(self.forgiven_ns))]
