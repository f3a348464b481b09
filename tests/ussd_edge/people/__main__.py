"""Plays seeded days, and tells the story of everybody who came to harm."""

from __future__ import annotations

import argparse
import asyncio
import secrets
import sys

from tests.ussd_edge.people.days import seeded_day, setting_of, swept_day

COMMAND = "python -m tests.ussd_edge.people"


def main() -> int:
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument("--seed", type=int, default=secrets.randbelow(1_000_000), help="the first one")
    parser.add_argument("--seeds", type=int, default=72)
    parser.add_argument("--each-step", action="store_true", help="drop the line at each step instead of by chance")
    asked = parser.parse_args()
    day, command = (swept_day, f"{COMMAND} --each-step") if asked.each_step else (seeded_day, COMMAND)
    print(f"seed {asked.seed}", flush=True)
    people = requests = harmed = 0
    for seed in range(asked.seed, asked.seed + asked.seeds):
        for visit in asyncio.run(day(seed)):
            people, requests = people + 1, requests + visit.requests
            if visit.harm:
                harmed += 1
                print(f"\n{visit}\n{command} --seed {seed} --seeds 1  # {setting_of(seed)}", flush=True)
    print(f"\n{harmed} of {people} people came to harm, in {requests} requests")
    return 1 if harmed else 0


if __name__ == "__main__":
    sys.exit(main())
