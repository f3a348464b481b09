"""Parses and serialises ISO 20022 documents, with limits that keep hostile XML cheap.

A document type declaration is refused as soon as it begins, so no entity is ever defined, expanded or fetched.
"""

from __future__ import annotations

import re
from typing import NamedTuple
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat
from xml.sax.saxutils import escape

from connectors.adapter import minor_of

DOCUMENT_BYTES_MAX = 1_024 * 1_024
DEPTH_MAX = 32  # The deepest path of these messages has about half as many elements.
ELEMENTS_MAX = 50_000
_NAMESPACE = "urn:iso:std:iso:20022:tech:xsd:"
# A national namespace also names the message, as in http://www.six-interbank-clearing.com/de/pacs.008.001.02.ch.02.
_VERSION = re.compile(r"[a-z]{4}\.[0-9]{3}(\.[0-9]{3}\.[0-9]{2})?")
_NAMESPACE_LENGTH_MAX = 200
_SCHEMA_AMOUNT = re.compile(r"\+?([0-9]{0,18})(?:\.([0-9]{0,18}))?")


class MessageError(Exception):
    """A message cannot be read. The text names the element and the rule, and is returned to the sender."""


class Document(NamedTuple):
    version: str  # such as pacs.008.001.08
    message: Element  # the only child of <Document>; tags have no namespace

    @property
    def kind(self) -> str:
        return self.version[:8]


class _Reader:
    def __init__(self) -> None:
        self.builder = TreeBuilder()
        self.documents: list[tuple[str, Element]] = []
        self._depth = self._count = self._document_depth = 0

    def start(self, name: str, attributes: dict[str, str]) -> None:
        self._depth, self._count = self._depth + 1, self._count + 1
        if self._depth > DEPTH_MAX or self._count > ELEMENTS_MAX:
            raise MessageError(f"a message has at most {DEPTH_MAX} levels and {ELEMENTS_MAX} elements")
        element = self.builder.start(name.rpartition(" ")[2], attributes)
        is_outermost = element.tag == "Document" and not self._document_depth  # Supplementary data may hold another.
        if is_outermost and (found := _VERSION.search(name[:_NAMESPACE_LENGTH_MAX])):
            self.documents.append((found[0], element))
            self._document_depth = self._depth

    def end(self, name: str) -> None:
        if self._depth == self._document_depth:
            self._document_depth = 0
        self._depth -= 1
        self.builder.end(name.rpartition(" ")[2])


def _refuse_doctype(*declaration: object) -> None:
    raise MessageError("a message must not have a DOCTYPE")


def parse(body: bytes) -> Document:
    """Return the one ISO 20022 document in the body. Raises MessageError."""
    if len(body) > DOCUMENT_BYTES_MAX:
        raise MessageError(f"a message has at most {DOCUMENT_BYTES_MAX} bytes")
    reader, parser = _Reader(), expat.ParserCreate(namespace_separator=" ")
    parser.buffer_text, parser.StartDoctypeDeclHandler = True, _refuse_doctype
    parser.StartElementHandler, parser.EndElementHandler = reader.start, reader.end
    parser.CharacterDataHandler = reader.builder.data
    try:
        parser.Parse(body, True)
    except expat.ExpatError as error:
        raise MessageError(f"the message is not well-formed XML: {error}") from error
    except (ValueError, LookupError) as error:
        raise MessageError("the message must be in UTF-8") from error
    if len(reader.documents) != 1 or len(reader.documents[0][1]) != 1:
        raise MessageError("the body must hold one ISO 20022 Document with one message")
    version, document = reader.documents[0]
    return Document(version, document[0])


def find(element: Element, path: str) -> Element | None:
    """Return the first element at a path. Walking it step by step is faster than ElementTree's own paths."""
    for name in path.split("/"):
        if (child := element.find(name)) is None:
            return None
        element = child
    return element


def text_at(element: Element, *paths: str) -> str:
    """Return the text at the first of the paths that has one, or ""."""
    for path in paths:
        if (found := find(element, path)) is not None and (text := (found.text or "").strip()):
            return text
    return ""


def money_at(element: Element, path: str) -> tuple[int, str]:
    """Return the amount in minor units and its currency. The amount is 0 if it is missing or cannot be booked."""
    found = find(element, path)
    currency = "" if found is None else found.get("Ccy", "")
    digits = _SCHEMA_AMOUNT.fullmatch(text_at(element, path))
    if digits is None:
        return 0, currency
    whole, fraction = digits[1].lstrip("0") or "0", (digits[2] or "").rstrip("0") or "0"
    return minor_of(f"{whole}.{fraction}", currency) or 0, currency


def tag(path: str, *children: str) -> str:
    """Return nested elements around serialised children, or "" without children."""
    content = "".join(children)
    for name in reversed(path.split("/")) if content else ():
        content = f"<{name}>{content}</{name}>"
    return content


def leaf(path: str, text: str, length_max: int = 35) -> str:
    """Return an element with as much of the printable text as fits, or "" for an empty text."""
    return tag(path, escape("".join(filter(str.isprintable, text)).strip()[:length_max]))


def serialise(version: str, root: str, *children: str) -> bytes:
    document = f'<Document xmlns="{_NAMESPACE}{version}">{tag(root, *children)}</Document>'
    return f'<?xml version="1.0" encoding="UTF-8"?>{document}'.encode()
