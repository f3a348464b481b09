"""E-money is issued and redeemed once for each line of the bank's statement, and the bank's interest is shared once."""

from __future__ import annotations

import asyncio
import hashlib
import struct
from datetime import date, timedelta
from itertools import count

from tests.simulation.platform.town import CHECKER, MAKER, Flow, Workload

SHARE_MINOR = 700


class Treasury(Workload):
    async def set_up(self):
        self._lines, self._periods = {}, count()

    async def do_move_float(self, rng):
        """Two clerks enter one bank reference at once, and a third enters it later, each in another spelling."""
        town, reference = self.town, f"FT{len(self._lines):04}X"
        minor, statuses = town.amount_minor(rng) * rng.choice((1, -1)), []
        self._lines[reference] = Flow(town.issuance, town.paybill.account, minor), statuses

        async def enter(spelling):
            line = {"account_number": town.paybill.account, "amount_minor": minor, "reference": spelling}
            answer = await town.ask("MoveFloat", MAKER, transfer_id=town.new_id(), **line)
            statuses.append(answer.status_name)
            if answer.proposal_id:
                statuses.append(await town.approve(answer.proposal_id))

        await asyncio.gather(enter(reference), enter(reference.lower()))
        await enter(reference.capitalize())

    async def do_share_interest(self, rng):
        town, day = self.town, date(2020, 1, 1) + timedelta(next(self._periods))
        accounts = sorted(one.account for one in rng.sample(town.customers, 3))
        shares, total_minor = b"".join(struct.pack("<Qq", one, SHARE_MINOR) for one in accounts), 3 * SHARE_MINOR
        page = {"key": f"KES/{day}", "shares": shares}
        document = f"last_day = {day}\nearned_minor = {total_minor}\nholders_percent = 100\nholders = 3\n"
        document += f'pages = [["{hashlib.sha256(shares).hexdigest()[:16]}", {total_minor}]]'
        put = await town.ask(
            "PutDocument", MAKER, request_id=town.new_id(), kind="interest", key=page["key"], body=document.encode()
        )
        if put.proposal_id:
            await town.approve(put.proposal_id)
        await asyncio.gather(*(town.attempt("PayInterest", who, **page) for who in (MAKER, CHECKER)))
        if paid := await town.attempt("PayInterest", MAKER, **page):
            town.trust += [Flow(town.issuance, one, SHARE_MINOR) for one in accounts if one not in paid.refused]
            town.count("trust interest shared")

    async def check(self):
        town = self.town
        for reference, (flow, statuses) in self._lines.items():
            moves = [one for one in self.journal.of(town.issuance) if one.narrative.upper() == reference.encode()]
            if moves or "ok" in statuses:
                town.explain(f"the bank reference {reference}", moves, [flow])
                town.trust.append(flow)
                town.count("float moved")
