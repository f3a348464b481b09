"""The file of analysts and their tokens."""

from __future__ import annotations

import json
import stat
from pathlib import Path

import pytest
from fraud.review_page.analysts import (
    AnalystError,
    new_token,
    read_analysts,
    remove_analyst,
    whose,
)


def test_tokens_are_kept_as_hashes_and_replaced(tmp_path: Path) -> None:
    path = tmp_path / "keys" / "analysts.json"
    first, second = new_token(path, "amina"), new_token(path, "amina")
    analysts = read_analysts(path)
    assert (whose(analysts, first), whose(analysts, second), whose(analysts, "")) == ("", "amina", "")
    assert second not in path.read_text(encoding="utf-8")
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    for wrong in ("", "x" * 21, "a\nb", "../x", "Amina"):
        with pytest.raises(AnalystError, match="NAME: must be 1 to 20"):
            new_token(path, wrong)
    with pytest.raises(AnalystError, match="there is no analyst"):
        remove_analyst(path, "nobody")
    path.write_text(json.dumps({"amina": "short"}), encoding="utf-8")
    with pytest.raises(AnalystError, match="must be an object of names"):
        read_analysts(path)
