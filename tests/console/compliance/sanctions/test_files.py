"""Reading and importing lists. All names in the samples are invented."""

import json
import zipfile
from pathlib import Path

import openpyxl
import pytest
from click.testing import CliRunner

from cluster.commands.compliance import sanctions
from console import maintenance
from console.compliance.sanctions import lists
from console.compliance.sanctions.entries import Born, Entry, SanctionsList, make_entry, phones_in, read_born, years
from console.compliance.sanctions.files import read_list
from console.records import Records
from kibubu_shared.tables.problems import TableError
from kibubu_shared.tables.table import ReadOptions

SAMPLES = Path(__file__).with_name("samples")


def read(*names):
    return read_list([SAMPLES / name for name in names])[0]


def day(text):
    return Born(text, text)


def test_the_un_list_gives_names_aliases_dates_and_documents():
    found = read("un.xml")
    person, one_name, entity = found.entries
    assert (found.usual_name, found.published) == ("UN", "2026-02-27")
    assert person == Entry(
        reference="ZZi.001", name="ABD AL-RAHMAN YUSUF QARDAMANI", weak_aliases=("Abu Zarkesh",),
        aliases=("Rahman Tolvanezi", "عبد الرحمن يوسف قردماني"), born=(day("1971-03-14"),), id_numbers=("ZP0041977",),
    )  # fmt: skip
    assert one_name == Entry(reference="ZZi.002", name="MBAKURENZI", born=(years(1965, 1968), years(1978, 1982)))
    assert (entity.is_person, entity.aliases) == (False, ("Veldrano Marine",))


def test_a_row_that_only_counts_the_others_is_nobody(tmp_path):
    (path := tmp_path / "list.csv").write_text(
        "name,dob,id\nTotal Marine,,\nSoma,,\nJumla,1984-06-23,\nTotal,,\nTOTAL: 3,,\nGrand total,,3\n"
    )
    assert [one.name for one in read_list([path])[0].entries] == ["Total Marine", "Soma", "Jumla"]


def test_a_second_sheet_is_not_left_out_unless_the_user_chooses(tmp_path):
    book = openpyxl.Workbook()
    book.create_sheet("Empty")
    for title, column, name in (("People", "Full name", "Barasa Wamulitse"), ("Entities", "Entity", "Zambarau Relief")):
        sheet = book.create_sheet(title)
        sheet["A1"], sheet["A2"] = column, name
    book.save(path := tmp_path / "list.xlsx")
    with pytest.raises(TableError, match=r"several have content: .People., .Entities."):
        read_list([path])
    assert [one.name for one in read_list([path], ReadOptions(sheet="People"))[0].entries] == ["Barasa Wamulitse"]


@pytest.mark.parametrize(
    "row",
    [
        "Salim Mwachengula,Good quality a.k.a.: a) Abu Zarkesh b) Tom Olwenyi",
        "Salim Mwachengula,Good quality a.k.a.: Abu Zarkesh Low quality a.k.a.: a) Tom Olwenyi",
        "Salim Mwachengula also known as Abu Zarkesh,Alias: Tom Olwenyi",
        "Salim Mwachengula a.k.a.: Abu Zarkesh,Also known as: Tom Olwenyi",
        "Salim Mwachengula,1. Salim Mwachengula 2. Alias: Abu Zarkesh 3. Tom Olwenyi",
        "Salim Mwachengula,Alias: 1. Salim Mwachengula 2. Alias: Abu Zarkesh 3. Tom Olwenyi",
        "Salim Mwachengula,Good quality a.k.a.: a) Salim Mwachengula also known as: Abu Zarkesh b) Tom Olwenyi",
    ],
)
def test_a_label_is_not_part_of_an_alias(tmp_path, row):
    (path := tmp_path / "list.csv").write_text(f"name,aliases\n{row}\n")
    (entry,) = read_list([path])[0].entries
    assert (entry.name, entry.aliases) == ("Salim Mwachengula", ("Abu Zarkesh", "Tom Olwenyi"))


@pytest.mark.parametrize(
    ("text", "number"),
    [
        ("ID No.27104458", "27104458"), ("27104458(Kenya)", "27104458"), ("27 104 458 (Kenya)", "27104458"),
        ("A 1180173 (Kenya)", "A1180173"), ("Kenyan passport A 1180173", "A1180173"),
    ],
)  # fmt: skip
def test_a_note_is_not_part_of_an_id_number(text, number):
    assert number in make_entry("1", "Salim Mwachengula", is_person=True, id_numbers=[text]).id_numbers


@pytest.mark.parametrize("note", ["(2019)", "(2017-2019)", "(2019, Nairobi)", "(2019", "(2015), (2018-2019)"])
@pytest.mark.parametrize("number", ["+254 733 100004", "(0722) 100-005", "+1 (2025) 550 143"])
def test_a_year_is_not_part_of_a_phone_number(number, note):
    (digits,) = phones_in(number)
    assert len(digits) >= 9
    assert phones_in(f"{number} {note}") == [digits]
    assert phones_in(f"{number} (2019) 0711 100006 {note}") == [digits, "711100006"]
    assert phones_in(f"{number} (2019, also 0711 100006)") == [digits, "711100006"]
    assert phones_in(f"{number} {note}, +2010 1234 5678") == [digits, "201012345678"]


@pytest.mark.parametrize(
    "kind", ["D.N.I.", "C.U.R.P.", "C.U.I.T.", "Birth Certificate Number", "Electoral Registry No."]
)
def test_ofac_documents_of_other_kinds_are_read_in_both_formats(tmp_path, kind):
    for name in ("sdn.csv", "alt.csv", "sdn.xml"):
        (tmp_path / name).write_text((SAMPLES / name).read_text().replace("Passport", kind))
    for names in (["sdn.csv", "alt.csv"], ["sdn.xml"]):
        assert read_list([tmp_path / one for one in names])[0].entries[0].id_numbers == ("ZK4471902",)


def test_ofac_gives_the_same_entries_in_each_format(tmp_path):
    with zipfile.ZipFile(tmp_path / "ofac.zip", "w") as archive:
        for name in ("sdn.csv", "alt.csv"):
            archive.write(SAMPLES / name, f"../{name}")
    first, company, last = entries = read("sdn.csv", "alt.csv").entries
    assert first == Entry(
        reference="99001", name="KRAVOSHENKO, Yevgeniy Lubomirovich", aliases=("KRAVOSHENKO, Eugene",),
        weak_aliases=("STARY VOLKODRAN",), born=(day("1963-07-28"), years(1968, 1972)), id_numbers=("ZK4471902",),
    )  # fmt: skip
    assert (company.is_person, last.born, last.id_numbers) == (False, (years(1975, 1977),), ("40118226",))
    assert read("alt.csv", "sdn.csv").entries == read(tmp_path / "ofac.zip").entries == entries
    assert read("sdn.xml") == SanctionsList("OFAC", "2026-03-04", entries)


def test_a_table_may_have_other_titles_and_separators(tmp_path):
    (path := tmp_path / "liste.csv").write_text(
        "Liste nationale\nNom;Prénom;Date de naissance;Passeport;Motif\n"
        "Okundabi;Thérèse;03/02/1979;Passeport ZF12345678;x\n",
        "cp1252",
    )
    found, unread = read_list([path])
    (entry,) = found.entries
    assert (entry.name, entry.born, unread) == ("Okundabi Thérèse", (day("1979-02-03"), day("1979-03-02")), ["Motif"])
    assert entry.id_numbers == ("ZF12345678",)
    assert read("domestic.csv").entries[0].aliases == ("Barasa Kitendwa", "Barry Wamulitse")


def test_a_phone_number_that_a_spreadsheet_has_grouped_is_read(tmp_path):
    (path := tmp_path / "list.csv").write_text('Name,Phone\nTendeka Morungwe,"254,733,100,004"')
    assert read_list([path])[0].entries[0].phones == ("254733100004",)


@pytest.mark.parametrize(
    "form", ["1. {}\n2. {}", "1.{} 2.{}", "a) {} b) {}", "(i) {}, (ii) {}", "{}\r\n{}", "{}, {}", "{} / {}", '{}","{}']
)
def test_every_value_in_a_cell_or_a_further_column_is_read(tmp_path, form):
    values = {
        "Aliases,Alias 2": ("Jabali Nyerongo", "Kiplimo Sagalla"), "ID Number,Previous IDs": ("A1234567", "B7654321"),
        "Date of Birth,Alternative Date of Birth": ("Feb 14 1979", "Sep 30 1985"),
        "Telephone Number,Other Mobile": ("+254 (0) 733 100004", "(0722) 100-005"),
    }  # fmt: skip
    cells = (f'"{form.format(*pair)}"' + ",n/a" * ('"' not in form) for pair in values.values())
    (path := tmp_path / "list.csv").write_text(
        f'"Full\nName",{",".join(values)}\n"Tendeka\nMorungwe",{",".join(cells)}'
    )
    found, unread = read_list([path])
    (entry,) = found.entries
    assert (entry.name, entry.aliases, entry.id_numbers) == ("Tendeka Morungwe", *[*values.values()][:2])
    assert (entry.born, entry.phones) == ((day("1979-02-14"), day("1985-09-30")), ("254733100004", "722100005"))
    assert not unread


def test_the_published_lists_give_phone_numbers_and_the_dates_of_aliases(tmp_path):
    for name, before, added in (
        ("sdn.csv", b"DOB 28", b"Phone Number 252615000001; "),
        ("sdn.xml", b"</idList>", b"<id><idType>Phone Number</idType><idNumber>+252 615000001</idNumber></id>"),
        ("un.xml", b"</INDIVIDUAL_ALIAS>", b"<DATE_OF_BIRTH>1975-05-20</DATE_OF_BIRTH>"),
    ):
        (tmp_path / name).write_bytes((SAMPLES / name).read_bytes().replace(before, added + before, 1))
    for files in ([tmp_path / "sdn.csv", "alt.csv"], [tmp_path / "sdn.xml"]):
        assert read(*files).entries[0].phones == ("252615000001",)
    assert read(tmp_path / "un.xml").entries[0].born == (day("1971-03-14"), day("1975-05-20"))


@pytest.mark.parametrize(
    ("text", "expected"),
    [("23 June 1984", day("1984-06-23")), ("Jun 23, 1984", day("1984-06-23")),
     ("1984-06-23 00:00:00", day("1984-06-23")), ("Jun 1984", years(1984, 1984)),
     ("01 Jan 1960 to 31 Dec 1962", years(1960, 1962))],
)  # fmt: skip
def test_a_date_of_birth_is_a_day_or_a_range(text, expected):
    assert read_born(text) == [expected]


@pytest.mark.parametrize(
    ("name", "change", "beside", "message"),
    [
        ("un.xml", lambda text: b"", (), "must not be empty"),
        ("un.xml", lambda text: text[: text.index(b"<ENTITIES>")], (), "not complete"),
        ("un.xml", lambda text: b"<CONSOLIDATED_LIST/>", (), "no entries"),
        ("un.xml", lambda text: b"<html><body>Not found</body></html>", (), "root element|no column name"),
        ("un.xml", lambda text: b'<!DOCTYPE a [<!ENTITY b "c">]><a>&b;</a>', (), "plain XML"),
        ("un.xml", lambda text: text.replace(b"ZZi.002", b"ZZi.001"), (), "used by 2 entries"),
        ("sdn.xml", lambda text: text.replace(b">4</Record", b">5</Record"), (), "Record_Count"),
        ("sdn.csv", lambda text: text, (), "alt.csv together"),
        ("sdn.csv", lambda text: text[: text.index(b"99004")], ("alt.csv",), "lacks entry 99004"),
        ("sdn.csv", lambda text: text[: text.index(b',"ZZ2",-0-')], ("alt.csv",), "line 4: must have"),
        (
            "sdn.csv",
            lambda text: text.replace(b'"ORVALLO METALS S.A."', b""),
            ("alt.csv",),
            "line 2: the name is empty",
        ),
        ("domestic.csv", lambda text: text.replace(b"1979", b"3/2/79"), (), "line 3, date of birth"),
        ("domestic.csv", lambda text: text.replace(b"27104458", b"2.71E+07"), (), "line 2, id number"),
        ("domestic.csv", lambda text: text.replace(b"KE-002", b"KE-001"), (), "already used on line 2"),
    ],
)
def test_a_damaged_file_is_refused_with_its_cause(tmp_path, name, change, beside, message):
    (tmp_path / name).write_bytes(change((SAMPLES / name).read_bytes()))
    with pytest.raises(TableError, match=message):
        read(tmp_path / name, *beside)


def test_an_import_that_loses_many_entries_or_goes_back_in_time_needs_permission(records):
    def take(entries, published="2026-02-27", **how):
        return lists.import_list(records, SanctionsList("UN", published, entries), "", "amina", 1, **how)

    def stored():
        with records.reading() as db:
            return len(lists.current_entries(db)), lists.last_change(db)

    people = [Entry(reference=str(number), name="A B", aliases=("C D",)) for number in range(100)]
    assert (take(people).added, take(people).added, stored()) == (100, 0, (100, 1))
    without_aliases = [Entry(reference=one.reference, name=one.name) for one in people]
    for entries, published in ((people[:97], "2026-02-28"), (without_aliases, "2026-02-28"), (people, "2026-02-26")):
        with pytest.raises(TableError, match="Nothing was changed"):
            take(entries, published)
    assert stored() == (100, 1)
    assert take([*people[:97], without_aliases[97], people[98]])[-3:] == (0, 1, 1)
    assert take(people[:1], allows_removals=True).removed == 98
    assert (take(people).added, stored()[0]) == (99, 100)


def test_the_command_imports_a_list_and_shows_it(config_file, capsys):
    (data := config_file.with_name("data")).mkdir()
    Records(data).close()
    table = [str(SAMPLES / "domestic.csv"), "--config", str(config_file)]
    done = CliRunner().invoke(sanctions, ["import", *table, "--list", "ke"])
    assert done.output == "KE has 4 entries with 6 names: 4 added, 0 changed and 0 removed.\n"
    assert maintenance.main(["--config", str(config_file), "sanctions-import", table[0]]) == 1
    assert "list: must be a name" in capsys.readouterr().err
    assert maintenance.main(["--config", str(config_file), "sanctions-status"]) == 0
    assert [one["list_name"] for one in json.loads(capsys.readouterr().out)["lists"]] == ["KE"]
