"""A cluster that answers each kind of request with what a test says, and remembers what it was asked."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest


class ScriptedCaller:
    def __init__(self, **answers: Any) -> None:
        """By the request's name without `Request`. An iterator gives one answer to each request."""
        self._answers = answers
        self.asked: dict[str, Any] = {}

    def leader(self, method: object, request: Any) -> Any:
        name = type(request).__name__.removesuffix("Request")
        self.asked[name] = request
        if isinstance(answer := self._answers[name], Iterator):
            answer = next(answer)
        if isinstance(answer, BaseException):
            raise answer
        return answer

    report = leader

    def __enter__(self) -> ScriptedCaller:
        return self

    def __exit__(self, *error: object) -> None:
        """Nothing is open."""


def answer_commands(monkeypatch: pytest.MonkeyPatch, caller: ScriptedCaller) -> None:
    """Every `kibubu` command gets this caller."""
    monkeypatch.setattr("cluster.commands.shared_options._connect", lambda *_: caller)
