"""Which names, dates of birth and ID numbers open a case. All names are invented."""

import pytest

from cluster.bench.sanctions import TUNING, People, measure_screening
from console.compliance.sanctions import matching
from console.compliance.sanctions.entries import make_entry, read_born
from console.compliance.sanctions.matching import Listed, Matcher, Subject
from tests.console.compliance.sanctions.test_files import read

ENTRIES = [one for files in (["un.xml"], ["sdn.xml"], ["domestic.csv"]) for one in read(*files).entries]
MATCHER = Matcher(Listed("sample", entry) for entry in ENTRIES)


@pytest.mark.parametrize(
    ("subject", "reference"),
    [
        (Subject(("Abdirahman Youssef Kardamani",)), "ZZi.001"),
        (Subject(("Qardamani, Abdul Rahman",)), "ZZi.001"),
        (Subject(("Abdi Rahman Yusuf Qardamani",)), "ZZi.001"),
        (Subject(("Cabdiraxmaan Yuusuf Qardamaani",)), "ZZi.001"),
        (Subject(("Sheikh Yusuf bin Qardamnai",)), "ZZi.001"),
        (Subject(("عبدالرحمن قردماني",)), "ZZi.001"),
        (Subject(("Somebody Else", "Tolvanezi Rahman")), "ZZi.001"),
        (Subject(("Abdirahman Yusuf Qardamani",), "1999-01-01"), "ZZi.001"),  # the whole name outweighs the date
        (Subject(("Rahman Tolvanezi",), "1999-01-01", is_verified=True), "ZZi.001"),
        (Subject(("Tolvanezi Rahmann",), "1999-01-01"), "ZZi.001"),
        (Subject(("John Rahman Tolvanezi",), "1971-03-14", is_verified=True), "ZZi.001"),
        (Subject(("Peter Yusuf Qardamani",), "1971-03-14"), "ZZi.001"),
        (Subject(("Peter Yusuf Qardamani",)), None),
        (Subject(("Yusuf Otieno",), "1971-03-14"), None),
        (Subject(("Abu Zarkesh",)), "ZZi.001"),
        (Subject(("Abu Zarkish Juma",)), None),  # a weak alias that is not exact needs the date of birth too
        (Subject(("Abu Zarkesh",), "1971-03-14"), "ZZi.001"),
        (Subject(("Grace Otieno",), "1990-01-01", "zp-0041977"), "ZZi.001"),
        (Subject(("Mbakurenzi",)), "ZZi.002"),
        (Subject(("Paul Mbakurenzi",)), None),
        (Subject(("Евгений Кравошенко",), "1969-05-05"), "99001"),
        (Subject(("Evgueni Kravochenko",)), "99001"),
        (Subject(("Tèmítọ́pẹ́ Adékọ́láwun",)), "99004"),
        (Subject(("THERESE OKUNDABI",), "1979-12-31"), "KE-002"),
        (Subject(("Veldrano Marine Limited",)), "ZZe.001"),
        (Subject(("Veldrano Marine",), is_person=True), None),
        (Subject(("",)), None),
        (Subject(("254712000001 ?",)), None),
    ],
)
def test_a_subject_matches_only_the_expected_entry(subject, reference):
    assert [one.listed.entry.reference for one in MATCHER.matches(subject)] == [reference] * bool(reference)


def test_two_common_names_inside_a_longer_one_need_the_date_of_birth():
    families = [f"{first}{second}zani" for first in ("bar", "dul", "fem", "gis", "kot") for second in "bdfk"]
    entries = (
        make_entry(one, f"Mohamed Ali {one}", is_person=True, born=read_born(f"{1950 + 3 * at}-05-06"))
        for at, one in enumerate(families)
    )
    matcher = Matcher(Listed("sample", entry) for entry in entries)
    assert not matcher.matches(Subject(("Muhammad Ali",)))
    assert [one.listed.entry.reference for one in matcher.matches(Subject(("Muhammad Ali",), "1950-05-06"))] == [
        "barbzani"
    ]


def test_a_rare_word_finds_an_entry_without_a_date_of_birth_despite_a_slip_in_a_short_word():
    matcher = Matcher([Listed("sample", make_entry("1", "Ruth Adhiambo Kerongwa", is_person=True))])
    names = ("Rukh Adhiambo Kerongwa", "Grace Adhiambo Kerongwa", "Kerongwa")
    assert [len(matcher.matches(Subject((one,), "1980-01-01", is_verified=True))) for one in names] == [1, 0, 0]


def test_only_a_verified_date_of_birth_clears_an_exact_common_name():
    names = ["ALI, Mohamed", *(f"Mohamed Ali {letter}ozani" for letter in "abcdefghijklmnopqrstuvwxyz")]
    matcher = Matcher(Listed("sample", make_entry(one, one, is_person=True, born=read_born("1960"))) for one in names)
    for name in ("Mohamed Ali", "Mr. ali  MOHAMÉD"):
        assert [one.listed_name for one in matcher.matches(Subject((name,), "1990-01-01"))] == ["ALI, Mohamed"]
        assert not matcher.matches(Subject((name,), "1990-01-01", is_verified=True))


def test_a_verified_date_that_is_a_year_off_hides_neither_a_respelt_name_nor_the_same_birthday():
    names = ["Ruth Adhiambo Kerongwa", "Mohamed Ali", *(f"Mohamed Ali {number}" + " Ozani" for number in range(900))]
    dates = ["1960-05-06"] * 2 + ["1990"] * 900
    entries = (make_entry(one, one, is_person=True, born=read_born(at)) for one, at in zip(names, dates, strict=True))
    matcher = Matcher(Listed("sample", entry) for entry in entries)
    for name, born, count in (
        ("Rukh Adhiambo Kerongwa", "1961-11-30", 1), ("Mohamed Ali", "1961-05-06", 1), ("Mohamed Ali", "1962-05-06", 0),
    ):  # fmt: skip
        assert len(matcher.matches(Subject((name,), born, is_verified=True))) == count


def test_a_listed_phone_number_matches_in_its_national_and_its_international_form():
    entry = make_entry("1", "Dalmus Kerongwa", is_person=True, phones=["0733 100004", "+256 772 100005"])
    matcher = Matcher([Listed("sample", entry)])
    phones = ("254733100004", "256772100005", "254772100005", "254133100004")
    assert [len(matcher.matches(Subject(("Peter Njoroge",), phones=(one,)))) for one in phones] == [1, 1, 0, 0]


def test_common_words_are_not_enough_evidence_against_a_registered_customer():
    people = People(TUNING, seed=3)
    persons = [people.person(is_listed=True) for _ in range(3_000)]
    matcher = Matcher(Listed("sample", make_entry("1", one.name, is_person=True)) for one in persons[:2_000])
    dated, undated = (
        sum(bool(matcher.matches(Subject((one.name,), born, is_verified=True))) for one in persons[2_000:])
        for born in ("1980-01-01", "")
    )
    assert dated < 0.7 * undated


def test_short_names_that_only_sound_alike_seldom_match_but_respelt_ones_do():
    people = People(TUNING, seed=1)
    persons = [one for one in (people.person(is_listed=True) for _ in range(20_000)) if one.tradition == "Chinese"]
    listed, customers = persons[:800], persons[800:1_500]
    matcher = Matcher(Listed("sample", make_entry(one.name, one.name, is_person=True)) for one in listed)

    def found(name):
        return {one.listed_name for one in matcher.matches(Subject((name,), "1980-01-01", is_verified=True))}

    listed_names = {one.name for one in listed}
    assert sum(bool(found(one.name)) for one in customers if one.name not in listed_names) < 75
    assert sum(one.name in found(people.written_differently(one)) for one in listed) > 670


def test_a_spelling_counts_against_a_match_only_if_the_list_uses_it_for_somebody_else():
    others = [make_entry("1", name, is_person=True) for name in ("Wei Wang Ozani", "Wei Chen Ozani")] * 500

    def is_found(*, own=(), other=()):
        entry = make_entry("own", "Chen Wang", is_person=True, aliases=own)
        entries = [entry, make_entry("other", "Dalmus Kerongwa", is_person=True, aliases=other), *others]
        matcher = Matcher(Listed("sample", one) for one in entries)
        return bool(matcher.matches(Subject(("Shen Wang",), "1980-01-01", is_verified=True)))

    assert is_found()
    assert not is_found(other=["Shen Kerongwa"])
    assert is_found(own=["Shen Tolvanezi"], other=["Shen Kerongwa"])


def is_found_among_common_names(name, listed_name, *, common_count, born="", is_verified=True):
    """Return whether a customer born in 1980 matches an entry on a list where Dmitri, Andrei and Ivanov are common."""
    common = make_entry("other", "Dmitri Andrei Ivanov", is_person=True, born=read_born("1930"))
    entry = make_entry("own", listed_name, is_person=True, born=read_born(born))
    matcher = Matcher(Listed("sample", one) for one in [entry, *[common] * common_count])
    return any(
        one.listed.entry is entry for one in matcher.matches(Subject((name,), "1980-01-01", is_verified=is_verified))
    )


def test_a_missing_common_word_counts_more_against_a_match_than_a_missing_rare_one():
    assert is_found_among_common_names("Dmitri Borzharenko", "Dmitri Tolvan Borzharenko", common_count=6_000)
    assert not is_found_among_common_names("Dmitri Borzharenko", "Dmitri Andrei Borzharenko", common_count=6_000)


def test_a_long_surname_after_common_given_names_does_not_outweigh_a_verified_date():
    name = "Dmitri Andrei Borzharenko"
    assert not is_found_among_common_names(name, name, common_count=3_000, born="1960")
    assert is_found_among_common_names(name, name, common_count=3_000, born="1960", is_verified=False)


def test_a_spelling_that_no_list_uses_is_read_as_a_typing_error():
    assert is_found_among_common_names("Dmitri Borzhim", "Dmitri Borzhin", common_count=1_000)


def test_a_whole_name_with_the_surname_first_finds_an_entry_without_a_date_of_birth():
    assert is_found_among_common_names("Ivanov Dmitri", "Dmitri Ivanov", common_count=800)


def test_candidate_selection_misses_nothing_that_scoring_every_name_finds(monkeypatch):
    people = People(TUNING, seed=7)
    listed = [people.person(is_listed=True) for _ in range(200)]
    born = [read_born(one.birth_date[: (10, 4, 0)[at % 3]]) for at, one in enumerate(listed)]
    matcher = Matcher(
        Listed("sample", make_entry(str(at), one.name, is_person=True, born=born[at]))
        for at, one in enumerate(listed)
    )  # fmt: skip
    subjects = [
        Subject((people.written_differently(one),), (one.birth_date, "", "1980-01-01")[at // 3 % 3])
        for at, one in enumerate(listed)
    ]
    selected = [matcher.matches(one) for one in subjects]
    monkeypatch.setattr(matching.Matcher, "_candidates", lambda self, *_: self._names)
    assert [matcher.matches(one) for one in subjects] == selected
    assert sum(map(bool, selected)) > 100


def test_the_benchmark_reports_high_recall_and_few_false_matches():
    result = measure_screening(300, 300, TUNING)
    recall, false_matches = result.rates["recall"], result.rates["false_matches"]
    assert recall.matched.total() > 270
    assert false_matches.matched.total() < 9
    assert 0 < result.rates["recall_seven_years_off"].matched.total() < result.rates["recall_year_off"].matched.total()
    assert "generated" in result.lines()[-1]
