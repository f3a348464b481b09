"""A payee may want to be asked before it is paid. The pipeline knows only this much of how that is done."""

from __future__ import annotations

from typing import Protocol

from node.ledger.statuses import PaymentStatus
from node.service.payments.order import Order

REFUSED_BY_PAYEE = PaymentStatus.PROVIDER_REFUSED  # a status that nodes of every release can read in the log


class PayeeCheck(Protocol):
    def may_ask(self, account: int) -> bool:
        """Whether it is needed for any payment to this account, which is no customer's."""
        ...

    def is_needed(self, order: Order) -> bool: ...

    async def accepts(self, order: Order) -> bool:
        """May take seconds. Raises a ServiceError."""
        ...


class NoPayeeCheck:
    def may_ask(self, account: int) -> bool:
        return False

    def is_needed(self, order: Order) -> bool:
        return False

    async def accepts(self, order: Order) -> bool:
        return True
