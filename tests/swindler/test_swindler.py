"""Nobody gains at the cost of others or the operator, as far as a search can tell; and it finds what is known."""

from __future__ import annotations

import random
import re
from pathlib import Path

import pytest

from node.service import sources
from node.service.operations.stored import OPERATION
from node.warm_up import warm_up
from tests.swindler import working_time
from tests.swindler.__main__ import story
from tests.swindler.acts import parse, text_of
from tests.swindler.canaries import CANARIES, cancelled_orders_pay
from tests.swindler.country import Country
from tests.swindler.search import Played, Search, play_all
from tests.turns import in_turns

pytestmark = [pytest.mark.long, pytest.mark.unhurried]
SECONDS, CANARY_SECONDS = 12, 30  # the canaries need one to ten of them
SEEDS = (1, 2, 3)


@pytest.fixture(scope="module", autouse=True)
def _compiled() -> None:
    warm_up()


@pytest.fixture(autouse=True)
def _seeded(monkeypatch) -> None:
    monkeypatch.setattr(sources, "in_use", sources.Sources(random_bytes=random.Random(1).randbytes))


async def _found(seed: int, seconds: float, *, by_key: bool = False, with_orders: bool = False) -> list[Played]:
    return [played async for played in Search(seed, by_key, with_orders).finds(seconds)]


@pytest.mark.parametrize("seed", [*SEEDS, 4])
def test_nobody_gains_at_the_cost_of_others(seed: int) -> None:
    found = working_time.run(_found(seed, SECONDS))
    assert not found, "\n".join(["", *map(story, found)])


def test_nobody_gains_by_key_mandate_or_code() -> None:
    found = working_time.run(_found(5, SECONDS / 3, by_key=True))
    assert not found, "\n".join(["", *map(story, found)])


def test_nobody_gains_by_standing_order() -> None:
    found = working_time.run(_found(6, SECONDS / 2, with_orders=True))
    assert not found, "\n".join(["", *map(story, found)])


def test_it_finds_a_payment_after_a_cancellation() -> None:
    async def first() -> Played | None:
        async for played in Search(6, with_orders=True).finds(CANARY_SECONDS):
            return played
        return None

    with cancelled_orders_pay():
        played = working_time.run(first())
    assert played is not None
    assert (played.kind, "order" in played.sort[1]) == ("cheated", True)


@pytest.mark.parametrize("name", in_turns(CANARIES))
def test_it_finds_what_is_known(name: str) -> None:
    fault, kind, part = CANARIES[name]

    async def first(seed: int) -> Played | None:
        async for played in Search(seed).finds(CANARY_SECONDS):
            if played.kind == kind and re.search(part, " / ".join(played.sort[1])):
                return played
        return None

    with fault():
        assert any(working_time.run(first(seed)) for seed in SEEDS)


def test_a_story_can_be_typed_again() -> None:
    acts = parse("deposit agent1 anna 500; wait - - 60")
    assert parse(text_of(acts)) == acts
    with pytest.raises(ValueError, match="there are send"):
        parse("steal agent1 anna 500")


def test_two_instalments_in_one_entry_each_report_their_own_balance(tmp_path: Path) -> None:
    async def play() -> Played:
        country = Country(tmp_path)
        (played,) = await play_all(country, [parse("order ben shop 500; order caro ben 1000")], read_texts=True)
        country.node.store.close()
        return played

    played = working_time.run(play())
    assert (played.said, played.faults) == (("ok", "ok"), ())


def test_a_story_inherits_no_savings(tmp_path: Path) -> None:
    async def play() -> list[Played]:
        country = Country(tmp_path)
        played = await play_all(country, [parse("save anna - 5000")], read_texts=False)
        played += await play_all(country, [parse("unsave anna - 1000")], read_texts=False)
        country.node.store.close()
        return played

    assert [(one.said, one.faults) for one in working_time.run(play())] == [
        (("ok",), ()),
        (("insufficient_funds",), ()),
    ]


def test_a_story_may_pay_by_key_mandate_and_code(tmp_path: Path) -> None:
    acts = parse(
        "by-key - - 0; deposit agent1 anna 5000; bill anna business 2500; give-part business - 0;"
        "by-key - - 1; withdraw anna agent2 1000"
    )

    async def play() -> tuple[Played, int]:
        country = Country(tmp_path)
        (played,) = await play_all(country, [acts], read_texts=True)
        operations = len(country.node.store.documents(OPERATION.name))
        country.node.store.close()
        return played, operations

    played, operations = working_time.run(play())
    assert (played.said.count("ok"), played.faults, operations) == (4, (), 5)
