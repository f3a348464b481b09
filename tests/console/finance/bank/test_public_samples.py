"""Reads other people's bank files, which are not part of this repository.

KIBUBU_BANK_SAMPLES names a folder of files with an `expected.json`. For each file it gives the `currency`, and either
the `refused` cause, or the `opening_minor` and the sorted `lines` with whatever a user must choose or enter.
"""

import json
import os
from dataclasses import replace
from pathlib import Path

import pytest

from console.finance.bank.files import read_statements
from console.finance.bank.layout import guess_layout, read_grid
from console.finance.bank.table import Given, TableReader
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import ReadOptions

INDEX = Path(os.environ.get("KIBUBU_BANK_SAMPLES", "no such folder")) / "expected.json"
EXPECTED = json.loads(INDEX.read_text(encoding="utf-8")) if INDEX.is_file() else {"absent": {}}
pytestmark = pytest.mark.skipif(not INDEX.is_file(), reason="KIBUBU_BANK_SAMPLES names no folder of public bank files")


def read(path, expected):
    if (statements := read_statements(path.read_bytes())) is not None:
        return statements
    grid, given = read_grid(path, ReadOptions(names_flags=False)), Given()
    if expected.get("enters_balances"):
        opening_minor = expected["opening_minor"]
        given = Given(opening_minor, opening_minor + sum(minor for _, minor in expected["lines"]))
    layout = replace(guess_layout(grid)[0], **expected.get("choices", {}))
    return [TableReader(grid, layout, expected["currency"]).statement("A", given)]


@pytest.mark.parametrize("name", EXPECTED)
def test_a_public_file_is_read_right_or_refused_with_its_cause(name, tmp_path):
    expected, path = EXPECTED[name], tmp_path / name
    old, new = (currency.encode() for currency in expected.get("replace") or ("", ""))  # for an unsupported currency
    path.write_bytes(INDEX.with_name(name).read_bytes().replace(old, new))
    if "refused" in expected:
        with pytest.raises(TableError, match=expected["refused"]):
            read(path, expected)
        return
    statements = read(path, expected)
    assert statements[0].opening_minor == expected["opening_minor"]
    assert sorted([str(line.day), line.amount_minor] for one in statements for line in one.lines) == expected["lines"]
