"""This module reads the United Nations' consolidated list and OFAC's SDN.XML."""

from __future__ import annotations

import io
from collections.abc import Iterator
from xml.etree.ElementTree import Element, ParseError

from defusedxml import DefusedXmlException, ElementTree

from console.compliance.sanctions.entries import ROUGH_YEARS, Born, Entry, SanctionsList, make_entry, read_born, years
from console.compliance.sanctions.ofac_csv import ID_WORDS, NOT_ACCOUNT_HOLDERS, OFAC, PHONE
from kibubu_shared.tables.problems import TableError, quoted

UN = "UN"
_UN_NAMES = ("FIRST_NAME", "SECOND_NAME", "THIRD_NAME", "FOURTH_NAME")


def read_xml(content: bytes) -> SanctionsList:
    """Read either format. Raises TableError."""
    entries, records, root = [], 0, Element("")
    for root in _elements(content):
        if root.tag in ("INDIVIDUAL", "ENTITY", "sdnEntry"):
            records += 1
            if root.tag != "sdnEntry":
                entries.append(_un_entry(root))
            elif _text(root, "sdnType").lower() not in NOT_ACCOUNT_HOLDERS:
                entries.append(_ofac_entry(root))
            if entries and not (entries[-1].reference and entries[-1].name):
                raise TableError(f"entry {records}: must have a reference number and a name")
            root.clear()
    if root.tag == "CONSOLIDATED_LIST":
        return SanctionsList(UN, root.get("dateGenerated", "").strip()[:10], entries)
    if root.tag != "sdnList":
        raise TableError(f"the root element must be CONSOLIDATED_LIST (UN) or sdnList (OFAC), is {quoted(root.tag)}")
    if (count := _text(root, "publshInformation/Record_Count")) not in ("", str(records)):
        raise TableError(f"Record_Count is {quoted(count)}, but the file has {records} entries; download it again")
    days = read_born(_text(root, "publshInformation/Publish_Date"))
    month = _text(root, "publshInformation/Publish_Date").partition("/")[0].zfill(2)  # OFAC writes the month first.
    return SanctionsList(OFAC, next((one.first for one in days if one.first[5:7] == month), ""), entries)


def _elements(content: bytes) -> Iterator[Element]:
    """Yield each element when it ends, without its namespace. The root comes last."""
    try:
        for _, element in ElementTree.iterparse(io.BytesIO(content)):
            element.tag = element.tag.rpartition("}")[2]
            yield element
    except (ParseError, DefusedXmlException, LookupError, ValueError) as error:
        raise TableError(f"the file is not complete, plain XML ({error}); download it again") from error


def _text(element: Element, path: str) -> str:
    return " ".join(element.findtext(path, "").split())


def _un_entry(record: Element) -> Entry:
    aliases, weak_aliases = [_text(record, "NAME_ORIGINAL_SCRIPT")], list[str]()
    born = [one for birth in record.iterfind("INDIVIDUAL_DATE_OF_BIRTH") for one in _un_born(birth)]
    for alias in record.iterfind(f"{record.tag}_ALIAS"):
        if born:  # Otherwise the date of one alias would count against all other names.
            born += read_born(_text(alias, "DATE_OF_BIRTH"))
        is_weak = _text(alias, "QUALITY").lower() == "low"
        (weak_aliases if is_weak else aliases).extend(_text(alias, "ALIAS_NAME").split(";"))
    return make_entry(
        _text(record, "REFERENCE_NUMBER") or _text(record, "DATAID"),
        " ".join(_text(record, part) for part in _UN_NAMES),
        is_person=record.tag == "INDIVIDUAL", aliases=aliases, weak_aliases=weak_aliases,
        born=born, phones=PHONE.findall(_text(record, "COMMENTS1")),
        id_numbers=(_text(paper, "NUMBER") for paper in record.iterfind("INDIVIDUAL_DOCUMENT")),
    )  # fmt: skip


def _un_born(birth: Element) -> list[Born]:
    text = _text(birth, "DATE")[:10] or " ".join(_text(birth, part) for part in ("YEAR", "FROM_YEAR", "TO_YEAR"))
    text = text.strip() or _text(birth, "NOTE")
    if _text(birth, "TYPE_OF_DATE").upper() != "APPROXIMATELY":
        return read_born(text)
    return [years(int(one.first[:4]) - ROUGH_YEARS, int(one.last[:4]) + ROUGH_YEARS) for one in read_born(text)]


def _ofac_entry(record: Element) -> Entry:
    aliases, weak_aliases = list[str](), list[str]()
    for alias in record.iterfind("akaList/aka"):
        (weak_aliases if _text(alias, "category").lower() == "weak" else aliases).append(_ofac_name(alias))
    details = [f"{_text(one, 'idType')} {_text(one, 'idNumber')}" for one in record.iterfind("idList/id")]
    return make_entry(
        _text(record, "uid"), _ofac_name(record), is_person=_text(record, "sdnType").lower() == "individual",
        aliases=aliases, weak_aliases=weak_aliases,
        born=(one for birth in record.iterfind("dateOfBirthList/*") for one in read_born(_text(birth, "dateOfBirth"))),
        id_numbers=(
            _text(one, "idNumber") for one in record.iterfind("idList/id") if ID_WORDS.search(_text(one, "idType"))
        ),
        phones=PHONE.findall("; ".join([*details, _text(record, "remarks")])),
    )  # fmt: skip


def _ofac_name(element: Element) -> str:
    """Return the name as sdn.csv has it, so that changing the format reopens no cleared match."""
    return ", ".join(filter(None, (_text(element, "lastName"), _text(element, "firstName"))))
