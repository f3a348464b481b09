"""The PIN key's file: that of release 0.1.0 is a first key, and no part of a later one passes for a whole."""

from __future__ import annotations

import pytest

from kibubu_shared.process.key_formats import KEYS_MAX, key_file_content, pin_keys_in

KEYS = tuple(bytes([number]) * 32 for number in range(KEYS_MAX + 1))


def test_a_first_key_is_the_files_bytes_and_has_so_many_successors() -> None:
    assert pin_keys_in(b"\n" * 33) == (b"\n" * 33,)
    assert pin_keys_in(key_file_content(KEYS[:-1])) == KEYS[:-1]
    with pytest.raises(ValueError, match=f"at most {KEYS_MAX} keys"):
        key_file_content(KEYS)


def test_a_file_that_broke_off_was_changed_or_is_newer_is_refused() -> None:
    whole = key_file_content(KEYS[:3])
    parts = [whole[:length] for length in range(len(whole) - 1)]
    for content in (*parts, whole.replace(b"0101", b"0102", 1), whole.replace(b"keys 1", b"keys 2")):
        with pytest.raises(ValueError, match=r"at least 32|truncated|does not support"):
            pin_keys_in(content)
