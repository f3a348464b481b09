"""A product that was written by the manual of release 0.3.0 still finds what it imports."""

import importlib
import re
from pathlib import Path

import pytest

LINES = (Path(__file__).parent / "0.3.0" / "imports.txt").read_text(encoding="utf-8").splitlines()


@pytest.mark.parametrize("line", LINES)
def test_released_import_works(line):
    module, names = re.fullmatch(r"from (\S+) import (.+)", line).groups()
    assert [name for name in names.split(", ") if not hasattr(importlib.import_module(module), name)] == []


def test_old_path_gives_the_same_module_and_not_a_copy():
    old = importlib.import_module("node.service.products.savings.public")
    assert old is importlib.import_module("node.products.savings.public")


def test_old_path_of_an_unknown_product_is_not_found():
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("node.service.products.nothing")
