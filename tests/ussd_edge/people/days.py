"""A town with one gateway, language and tariff, in which people run errands one after the other."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial

import httpx

from tests.service.leader import Leader
from tests.swindler.country import in_memory
from tests.ussd_edge.people.circumstances import Circumstances, FraudCheck
from tests.ussd_edge.people.errands import ERRANDS
from tests.ussd_edge.people.judge import Harm, HarmError, Judge
from tests.ussd_edge.people.line import Line, Mishap, UnluckyClient
from tests.ussd_edge.people.person import Person, Temper
from tests.ussd_edge.phone import CARE, KES
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking, Arkesel, Hubtel, Wire
from ussd_edge.app import GatewaySettings
from ussd_edge.catalogues import load_words

WORDS_OF = load_words(KES, CARE)
CALM, HASTY = Temper(), Temper(hurries=1)
MISHAPS_MAX = 4


@dataclass(frozen=True)
class Setting:
    wire: type[Wire] = AfricasTalking
    septets_max: int = 182
    stop_s: int = 0
    language: str = "en"

    def __str__(self) -> str:
        return f"{self.wire.name}, {self.septets_max} characters, {self.stop_s} s to stop, {self.language}"


def setting_of(seed: int) -> Setting:
    """The whole path, a token, the last input. Seeds 0 to 5 have each on both screens, and every language; 72 in a row
    have every combination."""
    wire, language = (AfricasTalking, Hubtel, Arkesel)[seed % 3], list(WORDS_OF)[(seed + seed // 12) % 6]
    return Setting(wire, (182, 120)[seed % 2], (0, 30)[seed // 2 % 2], language)


@dataclass(frozen=True)
class Visit:
    errand: str
    harm: Harm | None
    is_done: bool
    requests: int
    inputs: int
    story: list[str]

    def __str__(self) -> str:
        return "\n".join([f"{self.errand}: {self.harm.value if self.harm else 'no harm'}", *self.story])


class Day:
    def __init__(self, streets: Streets, edge: httpx.AsyncClient, fraud: FraudCheck, setting: Setting) -> None:
        self._streets, self._edge, self._fraud, self._setting = streets, edge, fraud, setting
        self._people = 0

    async def visit(self, name: str, temper: Temper, mishaps: Mapping[int, Mishap], seed: int = 0) -> Visit:
        self._people += 1
        errand, town, words = ERRANDS[name], self._streets.town, WORDS_OF[self._setting.language]
        who = Circumstances(self._streets, self._edge, self._fraud, self._people)
        await getattr(who, errand.needs)()
        judge, harm = Judge(town, who, words), None
        line = Line(self._streets, self._edge, partial(self._setting.wire, who.msisdn), mishaps, judge)
        person = Person(errand, who.slip, words, line, temper, random.Random(seed))
        try:
            await person.run()
            await line.pause(60)
            await judge.check_end(errand, person.pin, believes_done=bool(person.is_done))
        except HarmError as error:
            harm = error.harm
        await town.client.catch_up()
        await self._streets.wait_s(3_600)
        return Visit(name, harm, bool(person.is_done), line.requests, person.inputs, line.story)


@asynccontextmanager
async def day_in(setting: Setting) -> AsyncIterator[Day]:
    with in_memory() as folder:
        streets, fraud = Streets(folder), FraudCheck()
        town, node = streets.town, streets.town.node
        town.offer_registration()
        town.lead(Leader(node, stop_s=setting.stop_s, fraud=fraud))
        town.client = UnluckyClient(node, town.leader)
        node.fund(town.people["otieno"], 10**8, town.people["issuance"])
        node.fund(town.people["liquidity_ugx"], 10**8, node.store.account_by_handle(800, "system", "UGX/issuance"), 800)
        gateways = {AfricasTalking.name: GatewaySettings()}
        gateways[setting.wire.name] = GatewaySettings(screen_septets_max=setting.septets_max)
        try:
            async with streets.edge(gateways=gateways, default_language=setting.language) as edge:
                yield Day(streets, edge, fraud, setting)
        finally:
            node.store.close()


async def seeded_day(seed: int) -> list[Visit]:
    """Every errand once."""
    dice, visits = random.Random(seed), []
    async with day_in(setting_of(seed)) as day:
        for name in ERRANDS:
            temper = Temper(*(dice.choice((0, most)) for most in (0.25, 0.15, 0.8, 0.6, 0.5)))
            mishaps = {dice.randrange(2, 14): dice.choice(list(Mishap)) for _ in range(dice.randint(1, MISHAPS_MAX))}
            visits.append(await day.visit(name, temper, mishaps, dice.getrandbits(32)))
    return visits


async def swept_day(seed: int, names: Iterable[str] = ERRANDS) -> list[Visit]:
    """The line drops before and after each request, and the last one meets every mishap."""
    visits = []
    async with day_in(setting_of(seed)) as day:
        for name in names:
            visits.append(await day.visit(name, CALM, {}))
            last = visits[-1].requests - 1
            cases = [(CALM, at, drop) for at in range(1, last) for drop in (Mishap.INPUT_LOST, Mishap.SCREEN_LOST)]
            cases += [(CALM, last, mishap) for mishap in Mishap]
            if habit := ERRANDS[name].habit:
                cases.append((HASTY, len(habit) + 1, Mishap.SCREEN_LOST))
            visits += [await day.visit(name, temper, {at: mishap}) for temper, at, mishap in cases]
    return visits
