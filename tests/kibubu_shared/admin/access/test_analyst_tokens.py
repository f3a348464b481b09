"""The file of analysts and their tokens."""

import json
import stat
from concurrent.futures import ThreadPoolExecutor

import pytest

from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.console_users import (
    ConsoleUserError,
    hash_of,
    new_analyst_token,
    read_analysts,
    remove_analyst,
)


def test_tokens_are_kept_as_hashes_and_replaced(tmp_path):
    path = tmp_path / "keys" / "analysts.json"
    first, second = new_analyst_token(path, "amina"), new_analyst_token(path, "amina")
    assert read_analysts(path) == {"amina": hash_of(second)} != {"amina": hash_of(first)}
    assert second not in path.read_text(encoding="utf-8")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    for wrong in ("", "x" * 21, "a\nb", "../x", "Amina"):
        with pytest.raises(ConsoleUserError, match="NAME: must be 1 to 20"):
            new_analyst_token(path, wrong)
    with pytest.raises(ConsoleUserError, match="there is no analyst"):
        remove_analyst(path, "nobody")
    path.write_text(json.dumps({"amina": "short"}), encoding="utf-8")
    with pytest.raises(ConsoleUserError, match="must be an object of names"):
        read_analysts(path)


def test_a_full_file_takes_a_new_token_but_no_new_analyst(tmp_path, monkeypatch):
    monkeypatch.setattr(console_users, "ANALYSTS_MAX", 2)
    for name in ("amina", "baraka", "amina"):
        new_analyst_token(tmp_path / "analysts.json", name)
    with pytest.raises(ConsoleUserError, match="there are 2 analysts already"):
        new_analyst_token(tmp_path / "analysts.json", "chebet")


def test_commands_at_the_same_time_undo_nothing_of_each_other(tmp_path):
    path, names = tmp_path / "analysts.json", [f"new-{number}" for number in range(8)]
    new_analyst_token(path, "leaver")
    with ThreadPoolExecutor(9) as pool:
        done = [
            pool.submit(remove_analyst, path, "leaver"),
            *(pool.submit(new_analyst_token, path, name) for name in names),
        ]
    assert read_analysts(path) == {name: hash_of(one.result()) for name, one in zip(names, done[1:], strict=True)}
