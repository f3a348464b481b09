"""This module recognises the format of a sanctions list's files, and reads the lists of the UN and of OFAC.

The United Nations' consolidated list and OFAC's SDN.XML are XML. OFAC's sdn.csv and alt.csv have no header, and `-0-`
stands for an empty cell.
"""

from __future__ import annotations

import codecs
import dataclasses
import io
import re
import tempfile
import zipfile
import zlib
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from xml.etree.ElementTree import Element, ParseError

from defusedxml import DefusedXmlException, ElementTree

from console.compliance.sanctions import table_list
from console.compliance.sanctions.entries import ROUGH_YEARS, Born, Entry, SanctionsList, make_entry, read_born, years
from kibubu_shared.tables import workbooks
from kibubu_shared.tables.header import best_header
from kibubu_shared.tables.problems import TableError, quoted
from kibubu_shared.tables.table import AS_FOUND, Line, ReadOptions, read_lines

OFAC = "OFAC"
NOT_ACCOUNT_HOLDERS = ("vessel", "aircraft")
ID_WORDS = re.compile(
    r"Passport|\bID\b|Identi|Cedula|Licen[cs]e|Refugee|Voter|Residen|Travel Doc|SSN|National No|Birth Certificate"
    r"|Citizen's Card|Electoral Registry|Personal Numerical Code|D\.N\.I\.|N\.I\.E\.|C\.U\.R\.P\.|C\.U\.I\.",
    re.IGNORECASE,
)
PHONE = re.compile(r"\b(?:(?:tele)?phone|tel|mobile)\b(?: numbers?| no)?[.: ]*([0-9+(][0-9+() .,/-]*)", re.IGNORECASE)
_EMPTY, _SDN_COLUMNS, _ALT_COLUMNS = "-0-", 12, 5
_END_OF_FILE = "\x1a"
_WEAK_ALIAS = re.compile(r"[afn]\.k\.a\. ['\"](.+)['\"]")  # The remarks have the aliases that alt.csv leaves out.
_NUMBER = re.compile(r"(?:\b[A-Z]{1,3} )?[A-Z/.-]*[0-9][0-9A-Z /.-]*")
UN = "UN"
_UN_NAMES = ("FIRST_NAME", "SECOND_NAME", "THIRD_NAME", "FOURTH_NAME")
FILE_BYTES_MAX = 96 << 20
_HEAD_BYTES, _ZIPPED_FILES_MAX = 4_096, 2


def is_ofac(lines: Sequence[Line]) -> bool:
    return any(line.cells[0].isdecimal() and _EMPTY in line.cells for line in lines)


def read_ofac(files: Sequence[tuple[str, Sequence[Line]]]) -> SanctionsList:
    """Read both files, which are given with their names in either order. Raises TableError."""
    alt, sdn, *others = sorted([*files, *[("", [])] * (2 - len(files))], key=lambda file: _csv_width(file[1]))
    if others or _csv_width(sdn[1]) <= _ALT_COLUMNS or not 0 < _csv_width(alt[1]) <= _ALT_COLUMNS:
        raise TableError("OFAC's list needs sdn.csv and alt.csv together, or SDN.XML alone")
    records, aliases = _csv_rows(*sdn, _SDN_COLUMNS), defaultdict(list)
    numbers = {cells[0] for cells in records}
    for number, _, _, name, _ in _csv_rows(*alt, _ALT_COLUMNS):
        if number not in numbers:
            raise TableError(f"{sdn[0]}: lacks entry {number}, which {alt[0]} names; download both files again")
        aliases[number].append(name)
    holders = (cells for cells in records if cells[2].lower() not in NOT_ACCOUNT_HOLDERS)
    return SanctionsList(OFAC, "", [_csv_entry(cells, aliases[cells[0]]) for cells in holders])


def _csv_width(lines: Sequence[Line]) -> int:
    return max((len(line.cells) for line in lines), default=0)


def _csv_rows(file_name: str, lines: Sequence[Line], columns: int) -> list[list[str]]:
    rows: list[list[str]] = []
    for line in lines:
        is_title = not rows and not line.cells[0].isdecimal()
        if is_title or line.cells[0] == _END_OF_FILE:
            continue
        if len(line.cells) != columns or not line.cells[0].isdecimal():
            raise TableError(
                f"{file_name}, line {line.number}: must have an entry's number and {columns - 1} more fields, but has "
                f"{len(line.cells)} fields and begins with {quoted(line.cells[0])}; download the file again"
            )
        if columns == _SDN_COLUMNS and line.cells[1] in ("", _EMPTY):
            raise TableError(f"{file_name}, line {line.number}: the name is empty; download the file again")
        rows.append(["" if cell == _EMPTY else cell for cell in line.cells])
    return rows


def _csv_entry(cells: list[str], aliases: list[str]) -> Entry:
    remarks = [part.strip().removesuffix(".").removeprefix("alt. ") for part in cells[-1].split(";")]
    papers = (_NUMBER.search(part, named.end()) for part in remarks if (named := ID_WORDS.search(part)))
    return make_entry(
        cells[0], cells[1], is_person=cells[2].lower() not in ("", "entity"), aliases=aliases,
        weak_aliases=(found[1] for part in remarks if (found := _WEAK_ALIAS.fullmatch(part))),
        born=(one for part in remarks if part.startswith("DOB ") for one in read_born(part[4:])),
        id_numbers=(found[0] for found in papers if found), phones=PHONE.findall(cells[-1]),
    )  # fmt: skip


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
    papers = [(_text(one, "idType"), _text(one, "idNumber")) for one in record.iterfind("idList/id")]
    return make_entry(
        _text(record, "uid"), _ofac_name(record), is_person=_text(record, "sdnType").lower() == "individual",
        aliases=aliases, weak_aliases=weak_aliases,
        born=(one for birth in record.iterfind("dateOfBirthList/*") for one in read_born(_text(birth, "dateOfBirth"))),
        id_numbers=(number for kind, number in papers if ID_WORDS.search(kind)),
        phones=PHONE.findall("; ".join([*map(" ".join, papers), _text(record, "remarks")])),
    )  # fmt: skip


def _ofac_name(element: Element) -> str:
    """Return the name as sdn.csv has it, so that changing the format reopens no cleared match."""
    return ", ".join(filter(None, (_text(element, "lastName"), _text(element, "firstName"))))


def read_list(paths: Sequence[Path], options: ReadOptions = AS_FOUND) -> tuple[SanctionsList, list[str]]:
    """Return the list in these files, and the titles of a table's columns that were not read. Raises TableError.

    A ZIP file stands for the files in it, so that OFAC's two files can be uploaded together.
    """
    options = dataclasses.replace(options, allows_other_sheets=False)  # Nobody would notice the missing names.
    with tempfile.TemporaryDirectory(prefix="kibubu-") as folder:
        found, unread = _read([one for path in paths for one in _unzipped(path, Path(folder))], options)
    if not found.entries:
        raise TableError("the list has no entries; download it again")
    reference, count = Counter(one.reference for one in found.entries).most_common(1)[0]
    if count > 1:
        raise TableError(f"reference: {quoted(reference)} is used by {count} entries")
    return found, unread


def _read(paths: Sequence[Path], options: ReadOptions) -> tuple[SanctionsList, list[str]]:
    for path in paths:
        if not 0 < path.stat().st_size <= FILE_BYTES_MAX:
            raise TableError(f"{path.name}: must not be empty, and may have at most {FILE_BYTES_MAX:,} bytes")
    if len(paths) == 1 and _is_xml(paths[0]):
        return read_xml(paths[0].read_bytes().removeprefix(codecs.BOM_UTF8).lstrip()), []
    if len(paths) == 1 and zipfile.is_zipfile(paths[0]):
        return table_list.read_table_list(paths[0], options)
    files = [(path.name, read_lines(path, table_list.COLUMNS, options)[1]) for path in paths]
    lines = files[0][1]
    if len(paths) > 1 or (is_ofac(lines) and best_header(lines, table_list.COLUMNS).missing([table_list.NAME])):
        return read_ofac(files), []
    return table_list.read_table_list(paths[0], options)


def _is_xml(path: Path) -> bool:
    with path.open("rb") as file:
        head = file.read(_HEAD_BYTES).replace(b"\0", b"").decode("ascii", "ignore").lstrip()
    return head.startswith("<") and not workbooks.is_markup_table(head)


def _unzipped(path: Path, folder: Path) -> list[Path]:
    if not zipfile.is_zipfile(path):
        return [path]
    try:
        with zipfile.ZipFile(path) as archive:
            if {"[Content_Types].xml", "mimetype"} & set(archive.namelist()):  # a workbook
                return [path]
            members = [one for one in archive.infolist() if not one.is_dir() and "__MACOSX" not in one.filename]
            if not 0 < len(members) <= _ZIPPED_FILES_MAX or any(one.file_size > FILE_BYTES_MAX for one in members):
                raise TableError(f"{path.name}: must hold one list, in files of at most {FILE_BYTES_MAX:,} bytes")
            paths = [Path(tempfile.mkdtemp(dir=folder)) / _file_name(one.filename) for one in members]
            for member, target in zip(members, paths, strict=True):
                target.write_bytes(archive.read(member))
            return paths
    except (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, NotImplementedError) as error:
        raise TableError(f"{path.name}: the ZIP file is damaged or encrypted") from error


def _file_name(member: str) -> str:
    name = "".join(one for one in member.rpartition("/")[2][-80:] if one.isalnum() or one in "._-")
    return name.lstrip(".") or "file"
