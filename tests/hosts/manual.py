"""Reads the operator's manual, docs/operate/hosts, and follows it.

A block to run is fenced as `sh`, and its first line says where: `# on the workstation`, `# on host1 and host3`, `# on
each host`, `# on each host, one after the other`. With `: this is refused` behind that, it must fail. A block that is
fenced as `text` shows output. There is no other kind, so nothing in a page escapes the test.
"""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.hosts.machines import HOSTS, WORKSTATION, Machine

MANUAL = Path(__file__).resolve().parents[2] / "docs" / "operate" / "hosts"
_NOT_FOLLOWED = ("containers.md", "sizing.md")
_PART = re.compile(r"^## (?P<heading>[^\n]*)|^ *```(?P<kind>[^\n]*)\n(?P<body>.*?)^ *```$", re.MULTILINE | re.DOTALL)
_WHERE = re.compile(
    r"# on (the workstation|each host|host[123](?:(?:, | and )host[123])*)"
    r"(, one after the other)?(: this is refused)?\n"
)


@dataclass(frozen=True)
class Block:
    section: str
    machines: tuple[str, ...]
    is_in_turn: bool
    is_refused: bool
    script: str


def page_names() -> list[str]:
    return sorted(path.name for path in MANUAL.glob("*.md") if path.name not in _NOT_FOLLOWED)


def blocks_in(text: str) -> list[Block]:
    section, blocks = "", []
    for part in _PART.finditer(text):
        if part["heading"]:
            section = part["heading"]
        elif part["kind"] != "text":
            where = _WHERE.match(part["body"])
            assert part["kind"] == "sh", f"a block is fenced as sh or text:\n{part[0]}"
            assert where, f"a block's first line says where it runs:\n{part[0]}"
            machines = HOSTS if where[1] == "each host" else tuple(re.findall(rf"host\d|{WORKSTATION}", where[1]))
            blocks.append(Block(section, machines, bool(where[2]), bool(where[3]), part["body"]))
    return blocks


class Page:
    """Its blocks run in their order, and `with` fails if one was left out."""

    def __init__(self, room: Path, name: str, folder: Path = MANUAL) -> None:
        self._room, self.name = room, name
        self.left = blocks_in((folder / name).read_text(encoding="utf-8"))

    def __enter__(self):
        return self

    def __exit__(self, kind, *_) -> None:
        assert kind or not self.left, f"{self.name} was not followed from {self.left[0].section!r} on"

    def follow(self, through: str = "") -> str:
        """Up to the end of that section, or of the page. Returns what was printed."""
        count = self._places(through)[-1] + 1 if through else len(self.left)
        return "".join(self.run(self.left.pop(0)) for _ in range(count))

    def follow_only(self, section: str) -> str:
        return "".join(self.run(self.left[place]) for place in self._places(section))

    def _places(self, section: str) -> list[int]:
        places = [place for place, block in enumerate(self.left) if block.section == section]
        assert places, f"{self.name} has no block left under {section!r}"
        return places

    def run(self, block: Block) -> str:
        def run_on(name: str) -> str:
            begun_s = time.monotonic()
            code, output = Machine(self._room, name).call(block.script)
            place = f"{self.name}, {block.section!r}, on {name}"
            print(f"--- {place}: {time.monotonic() - begun_s:.1f} s\n{output[-3_000:]}", end="", flush=True)
            assert bool(code) == block.is_refused, f"{place}: exit code {code}\n{block.script}\n{output}"
            return output

        with ThreadPoolExecutor() as pool:
            return "".join((map if block.is_in_turn else pool.map)(run_on, block.machines))
