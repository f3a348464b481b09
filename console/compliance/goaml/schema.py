"""This module loads the XSD that the operator supplies, and checks a report against it.

Each country changes goAML's codes and mandatory fields, so only that XSD says what a report needs. It is untrusted: it
must be one file, and it can neither define entities nor make the console read a file or a URL.
"""

from __future__ import annotations

import io
import threading
from collections.abc import Iterator
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple
from xml.etree.ElementTree import Element

if TYPE_CHECKING:
    from xmlschema import XMLSchema11

SCHEMA_BYTES_MAX = 2 << 20
PROBLEMS_MAX = 30
_XS = "{http://www.w3.org/2001/XMLSchema}"
_OTHER_FILES = tuple(f"{_XS}{tag}" for tag in ("include", "import", "redefine", "override"))
_MESSAGE_CHARACTERS_MAX = 300
_ONE_AT_A_TIME = threading.Lock()  # a loaded schema keeps state while it validates


class SchemaError(Exception):
    """The file cannot be used as a goAML schema. The message says why."""


class Problem(NamedTuple):
    path: tuple[str, ...]  # the tags of the element's parent and of the element
    rule: str  # in English; empty if the element is required and has no value


@lru_cache(maxsize=2)
def load_schema(content: bytes) -> XMLSchema11:
    """Return the compiled schema. Raises SchemaError."""
    import xmlschema  # slow to import

    if len(content) > SCHEMA_BYTES_MAX:
        raise SchemaError(f"must be at most {SCHEMA_BYTES_MAX >> 20} MB")
    try:
        resource = xmlschema.XMLResource(io.BytesIO(content), allow="none", defuse="always")
        for element in resource.iter():
            if element.tag in _OTHER_FILES:
                raise SchemaError(f"must be a single file, but has an xs:{element.tag.removeprefix(_XS)}")
            if element.tag == f"{_XS}pattern":
                element.attrib["value"] = _without_anchors(element.attrib.get("value", ""))
        schema = xmlschema.XMLSchema11(resource, allow="none", defuse="always", use_fallback=False)
    except SchemaError:
        raise
    except Exception as error:  # Its XML, XPath and regular expression parsers each raise their own errors.
        raise SchemaError(f"must be a valid XSD: {_short(getattr(error, 'message', None) or error)}") from error
    if "report" not in schema.maps.elements:
        raise SchemaError("must declare the element report, without a namespace")
    return schema


def _without_anchors(pattern: str) -> str:
    """goAML's schemas write patterns as ^...$. Read as standard XSD, they would demand those two characters."""
    return pattern.removeprefix("^") if pattern.endswith("\\$") else pattern.removeprefix("^").removesuffix("$")


def fit_and_check(schema: XMLSchema11, report: Element) -> list[Problem]:
    """Remove the report's empty elements and the values that this schema does not know, and return what is wrong."""
    with _ONE_AT_A_TIME:
        problems = dict.fromkeys(_prune(report, schema.maps.elements["report"]))
        incomplete = {problem.path[0] for problem in problems}
        parents = {child: parent.tag for parent in report.iter() for child in parent}
        for error in schema.iter_errors(report, use_location_hints=False):
            element: Any = report if error.elem is None else error.elem
            if not (len(element) and element.tag in incomplete):  # otherwise it only repeats a missing element
                path = parents.get(element, ""), element.tag
                problems[Problem(path, _short(error.reason or error.message))] = None
            if len(problems) >= PROBLEMS_MAX:
                break
    return list(problems)


def _prune(parent: Element, declared: Any) -> Iterator[Problem]:
    known = {child.name: child for child in declared.iterchildren()}
    for child in list(parent):
        declaration = known.get(child.tag)
        if len(child):
            yield from _prune(child, declaration) if declaration is not None else ()
        elif declaration is None or not child.text:
            parent.remove(child)
            if declaration is not None and _is_required(declaration):
                yield Problem((parent.tag, child.tag), "")


def _is_required(declaration: Any) -> bool:
    """Return whether every valid parent has this element. Validation reports the less simple cases."""
    particle, group = declaration, declaration.parent
    while particle.min_occurs and hasattr(group, "model") and group.model != "choice":
        particle, group = group, group.parent
    return bool(particle.min_occurs) and not hasattr(group, "model")


def _short(message: object) -> str:
    text = " ".join(str(message).split())
    return text if len(text) <= _MESSAGE_CHARACTERS_MAX else f"{text[:_MESSAGE_CHARACTERS_MAX]}…"
