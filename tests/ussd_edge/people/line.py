"""Between a person and the ledger: a line that drops, and answers that get lost."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import Enum
from typing import Any

import httpx

from kibubu_client import NotAppliedError, UnknownOutcomeError
from tests.ussd_edge.people.judge import Judge
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.town import DirectClient
from tests.ussd_edge.wires import Shown, Wire

SESSION_S = 180  # then the network ends it


class Mishap(Enum):
    INPUT_LOST = "the line drops before the request"
    SCREEN_LOST = "the line drops after the request"
    ANSWER_LOST = "the ledger's answer is lost"
    CALL_LOST = "the call to the ledger is lost"
    CALL_LATE = "the ledger gets the call after the next request"
    BUSY = "the ledger is busy"


class LineDroppedError(Exception):
    pass


class UnluckyClient(DirectClient):
    mishap: Mishap | None = None
    late: tuple[tuple[str, Any], ...] = ()

    async def _call(self, method: str, request: Any) -> Any:
        if self.mishap is Mishap.BUSY:
            raise NotAppliedError
        if self.mishap is Mishap.CALL_LATE:
            self.late += ((method, request),)
        elif self.mishap is not Mishap.CALL_LOST:
            answer = await super()._call(method, request)
            if self.mishap is not Mishap.ANSWER_LOST:
                return answer
        raise UnknownOutcomeError

    async def catch_up(self) -> None:
        late, self.late = self.late, ()
        for method, request in late:
            await super()._call(method, request)


class Line:
    """`mishaps`: by the number of the request, counted over all sessions of an errand."""

    def __init__(
        self, streets: Streets, edge: httpx.AsyncClient, wire: Callable[[str], Wire], mishaps: Mapping[int, Mishap],
        judge: Judge,
    ) -> None:  # fmt: skip
        self._streets, self._edge, self._new_wire, self._mishaps, self._judge = streets, edge, wire, mishaps, judge
        self._client: UnluckyClient = streets.town.client
        self._session_s = self.requests = 0
        self.story: list[str] = []

    async def pause(self, seconds: int) -> None:
        self.story.append(f"({seconds} s later)")
        await self._client.catch_up()
        await self._pass(seconds)

    async def dial(self, tail: str = "") -> Shown:
        self._wire, self._session_s = self._new_wire(f"s{self.requests}"), 0
        return await self._send(f"dials {tail}", self._wire.begin(tail))

    async def type(self, text: str) -> Shown:
        return await self._send(text, self._wire.typed(self._wire.keyed(text)))

    async def _pass(self, seconds: int) -> None:
        self._session_s += seconds
        await self._streets.wait_s(seconds)

    async def _send(self, typed: str, call: Any) -> Shown:
        await self._pass(3)
        mishap = Mishap.INPUT_LOST if self._session_s > SESSION_S else self._mishaps.get(self.requests)
        self.requests += 1
        self.story.append(f"> {typed}" + (f" ({mishap.value})" if mishap else ""))
        if mishap is Mishap.INPUT_LOST:
            raise LineDroppedError
        self._client.mishap = mishap
        shown = await self._wire.send(self._edge, call)
        self._client.mishap = None
        self.story.append(f"  {'END' if shown.ends else 'CON'} {shown.text}".replace("\n", " / "))
        if mishap is not Mishap.CALL_LATE:
            await self._client.catch_up()
        self._judge.check_payments()
        if mishap is Mishap.SCREEN_LOST:
            raise LineDroppedError
        self._judge.check_screen(shown.text)
        return shown
