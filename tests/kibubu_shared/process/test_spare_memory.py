"""How much memory a process may count on."""

from __future__ import annotations

import pytest

from kibubu_shared.process.memory import spare_bytes

GIB = 1 << 30
HOST = {"proc/meminfo": f"MemTotal: {32 << 20} kB\nMemAvailable:   {20 << 20} kB\nHugePages_Total: 0\n"}
UNIT = HOST | {"proc/self/cgroup": "0::/system.slice/kibubu.service\n"}


@pytest.mark.parametrize(
    ("files", "wanted_gib"),
    [
        ({}, 0),
        (UNIT | {"sys/fs/cgroup/system.slice/kibubu.service/memory.max": "max\n"}, 20),
        (UNIT | {"sys/fs/cgroup/system.slice/kibubu.service/memory.high": f"{8 * GIB}\n"}, 4),
        (UNIT | {"sys/fs/cgroup/system.slice/memory.max": f"{6 * GIB}\n"}, 3),
        (UNIT | {"sys/fs/cgroup/system.slice/memory.max": "rubbish"}, 0),
        (HOST | {"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": f"{2 * GIB}\n"}, 1),
        (  # in a container of version 1 its own group is the top one
            HOST | {"proc/self/cgroup": "4:memory:/docker/7\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": 4 * GIB},
            2,
        ),
    ],
)
def test_limits_count(tmp_path, files, wanted_gib) -> None:
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(str(text))
    assert spare_bytes(tmp_path) == wanted_gib * GIB
