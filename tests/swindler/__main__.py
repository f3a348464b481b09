"""python -m tests.swindler: looks for ways to swindle the operator, or each other, until its time is over.

Its first line is the seed. Each find ends with the command that plays it again.
"""

from __future__ import annotations

import argparse
import secrets
import sys
import time

from node.warm_up import warm_up
from tests.swindler import working_time
from tests.swindler.acts import parse, text_of
from tests.swindler.country import Country, in_memory
from tests.swindler.search import Played, Search, play_all


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.swindler", description=__doc__)
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--by-key", action="store_true", help="businesses pay by key, mandate and code")
    parser.add_argument("--standing-orders", action="store_true", help="customers pay by standing order")
    parser.add_argument("--play", default="", help="one sequence, as a find prints it")
    asked = parser.parse_args()
    if asked.play:
        warm_up()
        return working_time.run(_replay(asked.play))
    seed = asked.seed if asked.seed is not None else secrets.randbelow(1_000_000)
    print(f"seed {seed}", flush=True)
    warm_up()
    return working_time.run(_search(Search(seed, asked.by_key, asked.standing_orders), asked.seconds))


async def _search(search: Search, seconds: float) -> int:
    found, began_at = 0, time.process_time()
    async for played in search.finds(seconds):
        found += 1
        print(story(played), flush=True)
    took_s = time.process_time() - began_at
    print(
        f"{found} finds in {search.sequences} sequences, {search.payments} payments: "
        f"{search.payments / took_s:.0f} payments a second of one core"
    )
    return 1 if found else 0


async def _replay(text: str) -> int:
    with in_memory() as folder:
        (played,) = await play_all(Country(folder), [parse(text)], read_texts=True)
        print(story(played))
    return 1 if played.faults else 0


def story(played: Played) -> str:
    acts = played.acts + played.ends
    lines = [f"  {act!s:<40}{said}" for act, said in zip(acts, played.said, strict=True)]
    faults = dict.fromkeys(f"{fault.kind.upper()}: {fault.words}" for fault in played.faults)
    return "\n".join([*faults, *lines, f'  python -m tests.swindler --play "{text_of(acts)}"'])


if __name__ == "__main__":
    sys.exit(main())
