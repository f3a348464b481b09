"""Defines the findings that `kibubu host check` reports."""

from __future__ import annotations

from dataclasses import dataclass

OK, WARNING, PROBLEM = "ok", "warning", "problem"


@dataclass(frozen=True, slots=True)
class Finding:
    level: str
    topic: str
    text: str
    remedy: str = ""

    def __str__(self) -> str:
        return f"{self.level:8} {self.topic:13} {self.text}" + (f"\n{'':22} -> {self.remedy}" if self.remedy else "")


def or_ok(findings: list[Finding], topic: str, text: str) -> list[Finding]:
    return findings or [Finding(OK, topic, text)]
