"""A business pays salaries. Each row of an approved batch is paid at most once, and no other row is paid."""

from __future__ import annotations

import asyncio

from kibubu.bulk.v1 import bulk_pb2 as pb

from tests.simulation.platform.town import CHECKER, MAKER, Workload


class Bulk(Workload):
    async def set_up(self):
        self._batches = []

    async def do_pay_salaries(self, rng):
        town, batch_id = self.town, f"b{len(self._batches)}"
        due = {
            f"{batch_id}/{one.account}": (one, town.amount_minor(rng))
            for one in rng.sample(town.customers, rng.choice((2, 5)))
        }
        who, approve = rng.choice([(CHECKER, True)] * 3 + [(CHECKER, False), (MAKER, True)])
        self._batches.append((batch_id, due, who == CHECKER and approve))
        rows = [
            pb.Row(row=row, payee=payee.number, amount_minor=minor, reference=reference)
            for row, (reference, (payee, minor)) in enumerate(due.items(), 1)
        ]
        payer = f"paybill:{town.paybill.number}"
        batch = (await town.ask("SubmitBatch", MAKER, batch_id=batch_id, payer=payer, currency="KES", rows=rows)).batch
        await town.ask("DecideBatch", who, batch_id=batch_id, approve=approve, digest=batch.digest)
        await asyncio.gather(*(town.ask("PayRows", MAKER, batch_id=batch_id, first_row=1, count=5) for _ in range(2)))
        await town.ask("PayRows", MAKER, batch_id=batch_id, first_row=1, count=5)

    async def check(self):
        town = self.town
        for batch_id, due, is_approved in self._batches:
            shown = await town.ask("GetBatch", MAKER, batch_id=batch_id, first_row=1, count=5)
            for row, (reference, (payee, minor)) in zip(shown.rows, due.items(), strict=True):
                town.require(row.outcome.status_name or not is_approved, f"row {reference} was never attempted")
                if is_approved and row.outcome.receipt:
                    moves = self.journal.about(reference.encode())
                    town.explain(
                        f"row {reference}",
                        moves,
                        town.priced("bulk_payout", town.paybill.account, payee.account, minor),
                    )
                    town.count("salary paid")
