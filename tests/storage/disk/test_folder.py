"""Real files."""

from contextlib import closing

import pytest

from node.storage.disk.files import _PARTS_MAX, SystemFolder, content_of


@pytest.mark.parametrize("count", [_PARTS_MAX, _PARTS_MAX + 1])
def test_as_many_parts_as_the_kernel_takes_in_a_call_and_one_more(tmp_path, count):
    folder, parts = SystemFolder(tmp_path), [number.to_bytes(2) for number in range(count)]
    with closing(folder.create("file", 2 * count)) as file:
        file.write(parts, 0)
    assert content_of(folder, "file") == b"".join(parts)
