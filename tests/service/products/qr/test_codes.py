"""The text of QR codes: known CRCs, lenient reading, limits, and random damage."""

import binascii
import random

import pytest

from cluster.setup.products import QR_SAMPLE as SAMPLE
from node.products.qr import rules
from node.products.qr.rules import Code, CodeError
from node.products.qr.terms import TERMS

SETTINGS = TERMS.parse(SAMPLE)
ACCOUNT, OWN = "0008ke.go.qr0106123456", "0019demo.kibubu.example010203"
SMALLEST = {"28": ACCOUNT, "53": "404", "83": OWN}
LETTERS = "0123456789" * 3 + "AZaz *.-é最😀٣\x00"


def with_crc(text: str) -> str:
    return f"{text}6304{binascii.crc_hqx(f'{text}6304'.encode(), 0xFFFF):04X}"


def test_static_code_has_the_documented_tags_and_an_ascii_name():
    expected = f"0002010102112822{ACCOUNT}5204000053034045802KE5909Cafe Njia6007Nairobi8329{OWN}"
    assert rules.write_code(Code("KES", "till", "123456"), "Café  Njĩa", SETTINGS) == with_crc(expected)
    assert rules.read_objects(rules.write_code(Code("KES", "till", "123456"), "最佳", SETTINGS))["59"] == "123456"


def test_crc_is_ccitt_false_and_lengths_count_characters():
    assert rules._crc("123456789") == "29B1"
    assert rules.read_objects(with_crc("0002015902最佳6001X")) == {"59": "最佳", "60": "X"}


def test_irregular_code_is_read():
    objects = {"26": "not a template", "29": ACCOUNT.upper(), "30": "0008ke.go.qr", "01": "12", "53": "404"}
    text = rules.write_objects(objects | {"62": "0103***0502A7", "82": "yesterday", "83": OWN})
    assert rules.read_code(f" {text[:-4]}{text[-4:].lower()}\r\n", SETTINGS) == Code("KES", "till", "123456", "A7")


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("https://example.com", "not an EMVCo"),
        (rules.write_objects(SMALLEST).replace("123456", "123457"), "CRC"),
        (rules.write_objects(SMALLEST | {"83": "0010m-pesa.com010203"}), "another operator"),
        (rules.write_objects(SMALLEST | {"83": ""}), "another operator"),
        (rules.write_objects(SMALLEST | {"29": ACCOUNT.replace("123456", "654321")}), "exactly one"),
        (rules.write_objects(SMALLEST | {"83": OWN[:-2] + "02"}), "exactly one"),
        (rules.write_objects(SMALLEST | {"53": "800"}), "not for a payment in KES"),
        (rules.write_objects(SMALLEST | {"54": "10"}), "without a valid amount and expiry"),
        (with_crc("00020153034045303404"), "tag 53 twice"),
        (with_crc("0002015304404"), "wrong tag or length"),
    ],
)
def test_unusable_code_is_refused_with_the_reason(text, error):
    with pytest.raises(CodeError, match=error):
        rules.read_code(text, SETTINGS)


def test_length_limits():
    full = {str(tag): "x" * 99 for tag in range(80, 84)}
    assert len(longest := rules.write_objects(full | {"84": "x" * 82})) == rules.CODE_CHARACTERS_MAX
    assert rules.read_objects(longest)["84"] == "x" * 82
    with pytest.raises(CodeError, match="at most 512"):
        rules.read_objects(rules.write_objects(full | {"84": "x" * 83}))
    with pytest.raises(CodeError, match="more than 99"):
        rules.write_objects({"80": "x" * 100})


@pytest.mark.parametrize("seed", range(3))
def test_random_codes_are_read_back_and_damage_never_crashes_the_reader(seed):
    dice, refused = random.Random(seed), 0
    for _ in range(500):
        reference = "".join(dice.choices("Ab1 -/6304", k=dice.randint(0, 25)))
        code = Code("KES", dice.choice(["till", "paybill", "agent"]), str(dice.randrange(10**8)), reference)
        if dice.random() < 0.5:
            code = code._replace(
                amount_minor=dice.randrange(1, 10 ** dice.randint(1, 11)), serial=dice.randbytes(8).hex(),
                expire_time_s=dice.randrange(10**10), signature=dice.randbytes(8).hex(),
            )  # fmt: skip
        text = rules.write_code(code, "".join(dice.choices(LETTERS, k=40)), SETTINGS)
        assert rules.read_code(text, SETTINGS) == code
        at = dice.randrange(len(text) - 8)
        with pytest.raises(CodeError):
            rules.read_code(text[:at] + chr(ord(text[at]) ^ 1) + text[at + 1 :], SETTINGS)
        forged = text[:at] + "".join(dice.choices(LETTERS, k=dice.randint(0, 2))) + text[at + 1 : -8]
        try:
            assert rules.read_code(with_crc(forged), SETTINGS).amount_minor >= 0
        except CodeError:
            refused += 1
    assert 0 < refused < 500


@pytest.mark.parametrize(
    ("line", "field"), [(b"till_key = 3", "till_key"), (b"expire_s = 0", "expire_s"), (b"colour = 1", "colour")]
)
def test_invalid_document_names_the_field(line, field):
    with pytest.raises(ValueError, match=field):
        TERMS.parse(SAMPLE + line)
