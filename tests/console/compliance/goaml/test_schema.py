import pytest

from console.compliance.goaml.document import SAMPLE_PROFILE, read_profile
from console.compliance.goaml.schema import SCHEMA_BYTES_MAX, SchemaError, load_schema
from kibubu_shared.process.config import ConfigError

XSD = '<xs:schema xmlns:xs="http://www.w3.org/2001/XMLSchema">{}</xs:schema>'
REPORT = '<xs:element name="report" type="xs:string"/>'


@pytest.mark.parametrize("tag", ["include", "import", "redefine", "override"])
def test_a_schema_cannot_load_another_file(tmp_path, tag):
    (other := tmp_path / "other.xsd").write_text(XSD.format(REPORT), encoding="utf-8")
    with pytest.raises(SchemaError, match=f"single file, but has an xs:{tag}"):
        load_schema(XSD.format(f'<xs:{tag} schemaLocation="{other.as_uri()}"/>').encode())


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_schema_cannot_define_entities_or_be_the_name_of_a_file(tmp_path, encoding):
    (other := tmp_path / "other.xsd").write_text(XSD.format(REPORT), encoding="utf-8")
    assert load_schema(XSD.format(REPORT).encode(encoding)).is_valid("<report/>")
    entities = (f"<!DOCTYPE x [<!ENTITY e {value}>]>{XSD.format(REPORT)}" for value in ('"a"', f'SYSTEM "{other}"'))
    for text in (*entities, str(other), other.as_uri()):
        with pytest.raises(SchemaError, match="must be a valid XSD"):
            load_schema(text.encode(encoding))


@pytest.mark.parametrize(
    ("content", "rule"),
    [
        ("", "valid XSD"), ("<report/>", "valid XSD"), (XSD.format(REPORT.replace("string", "x")), "valid XSD"),
        (XSD.format(""), "declare the element report"), (" " * (SCHEMA_BYTES_MAX + 1), "at most 2 MB"),
    ],
    ids=range(5),
)  # fmt: skip
def test_an_unusable_schema_is_refused_with_the_reason(content, rule):
    with pytest.raises(SchemaError, match=rule):
        load_schema(content.encode())


@pytest.mark.parametrize(
    ("old", "new", "rule"),
    [
        (b'default = "MOB"', b"", "transmode.default: missing"),
        (b"cash_in", b"cashin", "transmode.cashin: unknown"),
        (b'male = "M"', b"male = 1", "codes.male: must be"),
        (b"first_name", b'"first name"', "reporting_person.first name: must be the name of an XML element"),
        (b"[codes]", b"[codes", "must be a TOML file"),
    ],
)
def test_a_mistake_in_the_profile_is_named(old, new, rule):
    with pytest.raises(ConfigError, match=rule):
        read_profile(SAMPLE_PROFILE.replace(old, new))
