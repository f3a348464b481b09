"""Measures sanctions screening on generated people: its speed, its recall and its false matches."""

from __future__ import annotations

import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from kibubu.compliance.v1 import compliance_pb2

from cluster.bench.sanctions_names import REPORTED, TRADITIONS, People, Person
from console.compliance.sanctions.entries import Born, make_entry, years
from console.compliance.sanctions.matching import Listed, Matcher, Subject
from console.compliance.sanctions.subjects import subject_of
from kibubu_shared.admin.vocabulary import AccountKind

CUSTOMERS, LISTED_NAMES = 1_000_000, 20_000
_TITLES = {
    "recall": "recall", "recall_undated_entry": "undated entry", "recall_year_off": "a year off",
    "recall_seven_years_off": "7 years off", "recall_name_only": "name only", "false_matches": "false matches",
    "namesakes": "namesakes", "false_matches_verified": "verified", "false_matches_name_only": "name only",
}  # fmt: skip
_PAGE, _NAME_ONLY_MAX = 1_000, 50_000


@dataclass
class Rate:
    """How many of some people matched, by naming tradition."""

    tried: Counter[str] = field(default_factory=Counter)
    matched: Counter[str] = field(default_factory=Counter)

    def count(self, person: Person, *, has_matched: bool) -> None:
        self.tried[person.tradition] += 1
        self.matched[person.tradition] += has_matched

    def percent(self, tradition: str) -> float:
        return round(100 * self.matched[tradition] / max(self.tried[tradition], 1), 2)


@dataclass
class ScreeningResult:
    customers: int
    listed_names: int
    cpu_s: float = 0.0  # for indexing the list, decoding the ledger's pages and matching
    wall_s: float = 0.0
    rates: dict[str, Rate] = field(default_factory=lambda: {name: Rate() for name in _TITLES})

    def as_json(self) -> dict[str, Any]:
        percent = {one: {name: rate.percent(one) for name, rate in self.rates.items()} for one in TRADITIONS}
        sizes = {"customers": self.customers, "listed_names": self.listed_names}
        return sizes | {"cpu_s": round(self.cpu_s, 1), "wall_s": round(self.wall_s, 1), "percent": percent}

    def lines(self) -> list[str]:
        rows = [("naming tradition", *_TITLES.values())]
        rows += [(one, *(f"{rate.percent(one):.2f} %" for rate in self.rates.values())) for one in TRADITIONS]
        return [
            f"{self.customers:,} customers against {self.listed_names:,} names: {self.cpu_s:.1f} s of CPU, "
            f"{self.wall_s:.1f} s elapsed",
            *(f"{label:22}" + "".join(f"{cell:>15}" for cell in cells) for label, *cells in rows),
            "Namesakes have exactly a listed name, so only a verified date of birth can spare them a case.",
            "All names and their variations are generated. Real customers and lists will give other figures.",
        ]


def measure_screening(customers: int, listed_names: int, half: int = REPORTED, seed: int = 1) -> ScreeningResult:
    """Screen customers who are not listed, and then each listed person under another spelling."""
    people, result = People(half, seed), ScreeningResult(customers, listed_names)
    wanted = [people.person(is_listed=True) for _ in range(listed_names)]
    listed = [_listed(people, number, person) for number, person in enumerate(wanted)]
    listed_texts = {person.name for person in wanted}
    began = time.process_time(), time.monotonic()
    matcher = Matcher(listed)
    _add_time(result, began)
    for first in range(0, customers, _PAGE):
        page = [people.person() for _ in range(min(_PAGE, customers - first))]
        packed = _packed(page, first)
        began = time.process_time(), time.monotonic()
        holders = compliance_pb2.ListAccountHoldersResponse.FromString(packed).holders
        found = [matcher.matches(subject_of(holder)) for holder in holders]
        _add_time(result, began)
        for person, matches in zip(page, found, strict=True):
            result.rates["false_matches"].count(person, has_matched=bool(matches))
            result.rates["namesakes"].count(person, has_matched=person.name in listed_texts)
            verified = Subject((person.name,), person.birth_date, is_verified=True)  # This only removes matches.
            has_matched = bool(matches and matcher.matches(verified))
            result.rates["false_matches_verified"].count(person, has_matched=has_matched)
            if first < _NAME_ONLY_MAX:
                has_matched = bool(matcher.matches(Subject((person.name,))))
                result.rates["false_matches_name_only"].count(person, has_matched=has_matched)
    for person, own in zip(wanted, listed, strict=True):
        names, dates = (people.written_differently(person),), {"recall": person.birth_date, "recall_name_only": ""}
        if own.entry.born:
            dates["recall_year_off"] = f"{int(person.birth_date[:4]) + 1}-07-01"
            dates["recall_seven_years_off"] = f"{int(person.birth_date[:4]) + 7}-07-01"
        else:
            dates["recall_undated_entry"] = person.birth_date
        for rate, born in dates.items():
            has_matched = any(one.listed is own for one in matcher.matches(Subject(names, born, is_verified=True)))
            result.rates[rate].count(person, has_matched=has_matched)
    return result


def _listed(people: People, number: int, person: Person) -> Listed:
    """Return an entry with one name. Six in ten entries have the day of birth, and three have the year."""
    year, day = int(person.birth_date[:4]), person.birth_date
    (born,) = people.random.choices([[Born(day, day)], [years(year, year)], []], (6, 3, 1))
    return Listed("generated", make_entry(str(number), person.name, is_person=True, born=born))


def _packed(page: list[Person], first: int) -> bytes:
    response = compliance_pb2.ListAccountHoldersResponse()
    for number, person in enumerate(page, first + 1):
        response.holders.add(
            account_number=number, kind=AccountKind.CUSTOMER, name=person.name, birth_date=person.birth_date,
            id_kind="national_id", id_number=str(20_000_000 + number),
        )  # fmt: skip
    return response.SerializeToString()


def _add_time(result: ScreeningResult, began: tuple[float, float]) -> None:
    result.cpu_s += time.process_time() - began[0]
    result.wall_s += time.monotonic() - began[1]
