"""`python -m tests.ussd_edge.golden` writes the screens of every golden journey anew; accepting the difference is up to
whoever reads it.

A journey is a text file: a paragraph of prose, then `> input` for each thing that the person types (the first, empty
one is the dialling) with the screen that answers it. Prose and inputs are kept, only screens are written.

Those in golden/ are one session on a small stand-in for the ledger. Those in golden/town/ run through the real edge on
the real ledger: there `@ NAME dials` begins a session, whatever was open drops, and other lines with `@` are events.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import AsyncIterator
from pathlib import Path

from kibubu.rails.v1.rails_pb2 import OUTCOME_FAILED, OUTCOME_SETTLED
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES, Currency
from tests.service.leader import Leader
from tests.ussd_edge.phone import CARE, CUSTOMER, KES, Memory, SmallLedger, screen
from tests.ussd_edge.streets import Streets
from tests.ussd_edge.wires import AfricasTalking, Shown, Wire
from ussd_edge.app import GatewaySettings
from ussd_edge.catalogues import load_words

FOLDER = Path(__file__).parent / "golden"
PHONES = {
    "Wanjiku": "254712000001", "Otieno": "254712000002", "Zawadi": "254722000001", "the agent": "254711000001",
    "the shop": "254711000009",
}  # fmt: skip
_STOPPABLE, _PARTNERS = "@ sends can be stopped", "@ partners are connected"
_REPORTS = {"@ the partner delivers": OUTCOME_SETTLED, "@ the partner fails": OUTCOME_FAILED}


def town_journeys() -> list[Path]:
    return sorted(FOLDER.glob("town/*.txt"))


def journeys() -> list[Path]:
    return sorted(FOLDER.glob("*.txt"))


def currency_of(path: Path) -> Currency:
    """That of Kenya, unless the name ends in another."""
    return CURRENCIES.get(path.stem.rpartition("-")[2].upper(), KES)


def written_anew(text: str, currency: Currency = KES) -> str:
    prose, _, rest = text.partition("\n\n")
    typed = [line[2:] for line in f"\n{rest}".split("\n") if line.startswith("> ") or line == ">"]
    ledger, memory, parts, words_of = SmallLedger(), Memory(), [prose, ""], load_words(currency, CARE)
    profile = replace(CUSTOMER, is_agent="10" in typed[:3], is_business="11" in typed[:3])
    for number, line in enumerate(typed):
        shown = screen(typed[1 : number + 1], ledger, words_of=words_of, memory=memory, profile=profile)
        parts += [f"> {line}".rstrip(), _on_the_wire(Shown(shown.fitted, shown.ends)), ""]
    return "\n".join(parts)


async def lived(
    text: str, streets: Streets, wire: type[Wire] = AfricasTalking, language: str = "en"
) -> AsyncIterator[tuple[str, Shown | None]]:
    """Each line of a town's journey that does something, with the screen that answers it."""
    town = streets.town
    town.offer_registration()
    if _STOPPABLE in text:
        town.lead(Leader(town.node, stop_s=30))
    if _PARTNERS in text:
        town.connect_partner()
    gateways = {wire.name: GatewaySettings(repeats_requests=False)}  # so that every gateway takes the same inputs
    async with streets.edge(gateways=gateways, default_language=language) as edge:
        phone = wire()
        for number, line in enumerate(one for one in text.split("\n") if one.startswith(("> ", "@ "))):
            streets.pass_s(3)
            if line.startswith(">"):
                yield line, await phone.send(edge, phone.typed(line[2:]))
            elif line.endswith(" dials"):
                phone = wire(PHONES[line[2:].removesuffix(" dials")], f"s{number}")
                yield line, await phone.dial(edge)
            else:
                await _happens(line, streets)
                yield line, None


async def _happens(event: str, streets: Streets) -> None:
    town = streets.town
    if event.endswith(" minutes later"):
        streets.pass_s(60 * int(event.split()[1]))
    elif event == "@ Wanjiku's PIN is temporary":
        town.give_temporary_pin("wanjiku")
    elif event in _REPORTS:
        await town.client.partner.report(_REPORTS[event])
    elif event == "@ the agent has a bank account":
        town.client.partner.register(town.people["agent"], name="Agent One Ltd")
    elif event not in (_STOPPABLE, _PARTNERS):
        raise ValueError(f"no such event: {event}")


async def lived_anew(text: str, streets: Streets) -> str:
    parts = [text.partition("\n\n")[0], ""]
    async for line, shown in lived(text, streets):
        parts += [line, *([_on_the_wire(shown)] if shown else []), ""]
    return "\n".join(parts)


def _on_the_wire(shown: Shown) -> str:
    return f"{'END' if shown.ends else 'CON'} {shown.text}"


async def main() -> None:
    for path in journeys():
        path.write_text(written_anew(path.read_text(encoding="utf-8"), currency_of(path)), encoding="utf-8")
    for path in town_journeys():
        with tempfile.TemporaryDirectory() as folder:
            streets = Streets(Path(folder))
            path.write_text(await lived_anew(path.read_text(encoding="utf-8"), streets), encoding="utf-8")
            streets.town.node.store.close()
    print(f"written {len(journeys()) + len(town_journeys())} journeys in {FOLDER}")


if __name__ == "__main__":
    asyncio.run(main())
