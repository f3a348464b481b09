"""Names, ID numbers and dates of birth as they are typed."""

from __future__ import annotations

from datetime import date

from node.service import limits
from node.service.accounts.identity import read_birth_date, read_id_number, read_name


def test_id_numbers() -> None:
    shortest, longest = "1" * limits.ID_CHARACTERS_MIN, "1" * limits.ID_CHARACTERS_MAX
    assert [read_id_number(one) for one in (" ak-012 345/6", shortest, longest)] == ["AK0123456", shortest, longest]
    assert not any(map(read_id_number, (shortest[1:], longest + "1", "NONE", "1234ß", "1234\0", "\u0661" * 8)))


def test_names() -> None:
    for name in ("Ng'ang'a wa Thiong'o", "Mary-Anne W. Kamau", "Adé Ọlá", "A " + "b" * (limits.NAME_BYTES_MAX - 2)):
        assert read_name(f" {name.replace(' ', '  ')}\n") == name
    too_long = "A " + "b" * (limits.NAME_BYTES_MAX - 1)
    assert not any(map(read_name, ("", too_long, "Call 0722000001", "See example.org", "-A B", "A B\x1b", "A B\u202e")))


def test_dates_of_birth() -> None:
    today, too_early = date(2026, 6, 1), 2026 - limits.AGE_YEARS_MAX - 1
    assert {read_birth_date(one, today) for one in ("02031990", "2/3/1990", "1990-03-02")} == {date(1990, 3, 2)}
    assert read_birth_date(f"0206{too_early}", today)
    assert not any(read_birth_date(one, today) for one in (f"0106{too_early}", "02062026", "020390", "29021990"))
