"""Reading a declared file: what it may hold, and that a mistake names file, key and rule but no secret."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import pytest

from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import Address, Networks, Nodes, OptionalPath, Url, between, host_and_port, one_of


class Strict(Table, forbid_unknown_fields=True):
    count: Annotated[int, between(1, 9)]


class Lenient(Table):
    is_lenient = True
    seconds: float = 1.0


class File(Table):
    nodes: Nodes = ()
    http: Address = ""
    allow: Networks = ()
    url: Url = ""
    password_file: OptionalPath = None
    language: Annotated[str, one_of(["en", "sw"])] = "en"
    strict: Strict = Strict(1)
    lenient: Lenient = Lenient()


def read(folder: Path, text: str) -> File:
    (folder / "a.toml").write_text(text, encoding="utf-8")
    with reading(folder / "a.toml", File) as file:
        return file


def test_what_a_file_may_hold(tmp_path: Path) -> None:
    file = read(
        tmp_path,
        'nodes = ["a", "b"]\nhttp = "[::1]:65535"\npassword_file = "p"\nstrict.count = 9\nlenient.seconds = 2\nnew = 1',
    )
    assert (file.nodes, file.allow, host_and_port(file.http)) == (("a", "b"), (), ("[::1]", 65_535))
    assert (file.password_file, file.strict, file.lenient) == (tmp_path / "p", Strict(9), Lenient(2.0))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        *(
            (f'http = "{one}"', f"http: must be host:port, is {one!r}")
            for one in ("a:65536", "a:", ":1", "a", "a:\u0661")
        ),
        ("nodes = []", "nodes: must be a list of texts, at least one"),
        ('nodes = "a"', "nodes: must be a list of texts, at least one, is 'a'"),
        ('nodes = ["a", 1]', "nodes[1]: must be a text, is 1"),
        ("allow = []", "allow: must be a list of networks, at least one"),
        ('allow = "10.0.0.1"', "allow: must be a list of networks, at least one, is '10.0.0.1'"),
        ("allow = 5", "allow: must be a list of networks, at least one, is 5"),
        ('allow = [["10.0.0.1"]]', "allow[0]: must be a network like 203.0.113.0/24"),
        ("allow = [5]", "allow[0]: must be a network like 203.0.113.0/24, is 5"),
        ('allow = ["10.0.0.1/8"]', "allow[0]: must be a network like 203.0.113.0/24, is '10.0.0.1/8'"),
        ('language = "en\\n"', "language: must be one of en, sw, is 'en\\n'"),
        ("[strict]", "strict.count: missing, must be 1 to 9"),
        ("strict.count = 10", "strict.count: must be 1 to 9, is 10"),
        ("strict.count = true", "strict.count: must be 1 to 9, is True"),
        ('password_file = ""', "password_file: must be a path"),
        ("password_file = 246813", "password_file: must be a path"),
        ('url = ["redis://:s3cret@host"]', "url: must be a text"),
        ('nodes.password = "s3cret"', "nodes: must be a list of texts, at least one"),
        ('strict = "s3cret"', "strict: must be a table"),
        ('strict.password = "s3cret"', "strict.password: unknown; there are count"),
    ],
)
def test_a_mistake_names_file_key_and_rule(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        read(tmp_path, text)
    assert str(caught.value) == f"{tmp_path / 'a.toml'}: {message}"


@pytest.mark.parametrize("content", [b"=", b"\xff"])
def test_a_file_that_is_no_toml_is_named(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "a.toml").write_bytes(content)
    with pytest.raises(ConfigError, match=r"a\.toml: "), reading(tmp_path / "a.toml", File):
        pass


def test_a_value_in_place_of_a_lenient_table_is_logged(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert read(tmp_path, "lenient = false") == File()
    assert caplog.messages == ["lenient: is ignored, because it is not a table"]
