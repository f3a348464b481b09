"""What others write programs against, as lines: the `kibubu` command with its arguments and options, the public protos,
the Python client. `python -m tests.released.surface` prints it, and so makes the file that a release leaves behind."""

from __future__ import annotations

import functools
import importlib
import inspect
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

import kibubu_client
from cluster.cli import main

STUBS = Path(__file__).resolve().parents[2] / "proto" / "gen"
BETWEEN_NODES = "kibubu.raft.v1"


@functools.cache
def surface() -> set[str]:
    return {*_commands(main, "kibubu"), *_protos(), *_client()}


def _commands(command: click.Command, name: str) -> Iterator[str]:
    yield f"cli {name}"
    for parameter in command.params:
        kind = "option" if isinstance(parameter, click.Option) else "argument"
        for spelling in (*parameter.opts, *parameter.secondary_opts):
            yield f"cli {name} {kind} {spelling}{' required' if parameter.required else ''}"
    if isinstance(command, click.Group):
        for part, one in command.commands.items():
            yield from _commands(one, f"{name} {part}")


def _protos() -> Iterator[str]:
    for stub in STUBS.rglob("*_pb2.py"):
        file = importlib.import_module(".".join(stub.relative_to(STUBS).with_suffix("").parts)).DESCRIPTOR
        if file.package == BETWEEN_NODES:
            continue
        for message in file.message_types_by_name.values():
            yield from _message(message)
        for enum in file.enum_types_by_name.values():
            yield from _enum(enum)
        for service in file.services_by_name.values():
            for method in service.methods:
                types = f"({method.input_type.full_name}) -> {method.output_type.full_name}"
                yield f"proto {service.full_name}/{method.name}{types}"


def _message(message: Any) -> Iterator[str]:
    yield f"proto {message.full_name}"
    for field in message.fields:
        named = field.message_type or field.enum_type
        kind = f"{named.full_name if named else field.type}{' repeated' if field.is_repeated else ''}"
        yield f"proto {message.full_name}.{field.name} = {field.number} {kind}"
    for nested in message.nested_types:
        yield from _message(nested)
    for enum in message.enum_types:
        yield from _enum(enum)


def _enum(enum: Any) -> Iterator[str]:
    return (f"proto {enum.full_name}.{value.name} = {value.number}" for value in enum.values)


def _client() -> Iterator[str]:
    for name in kibubu_client.__all__:
        thing = getattr(kibubu_client, name)
        yield f"python kibubu_client.{name}"
        if inspect.isclass(thing):
            public = [key for key in dir(thing) if not key.startswith("_") or key == "__init__"]
            for key in public:
                yield from _call(f"python kibubu_client.{name}.{key}", getattr(thing, key))
        else:
            yield from _call(f"python kibubu_client.{name}", thing)


def _call(name: str, value: Any) -> Iterator[str]:
    if not callable(value):
        return
    try:
        parameters = inspect.signature(value).parameters.values()
    except TypeError, ValueError:  # of C
        return
    yield name
    for one in parameters:
        if one.name not in ("self", "cls"):
            is_free = one.default is not one.empty or one.kind in (one.VAR_KEYWORD, one.VAR_POSITIONAL)
            yield f"{name} argument {one.name}{'' if is_free else ' required'}"


if __name__ == "__main__":
    print("\n".join(sorted(surface())))
