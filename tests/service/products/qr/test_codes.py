"""The text of QR codes: known CRCs, lenient reading, limits, and random damage."""

import binascii
import random

import pytest

from cluster.setup.demo_products import QR_SAMPLE as SAMPLE
from node.products.qr import codes, emv
from node.products.qr.codes import Code
from node.products.qr.emv import CodeError
from node.products.qr.terms import TERMS

SETTINGS = TERMS.parse(SAMPLE)
ACCOUNT, OWN = "0008ke.go.qr0106123456", "0019demo.kibubu.example010203"
SMALLEST = {"28": ACCOUNT, "53": "404", "83": OWN}
LETTERS = "0123456789" * 3 + "AZaz *.-é最😀٣\x00"


def with_crc(text: str) -> str:
    return f"{text}6304{binascii.crc_hqx(f'{text}6304'.encode(), 0xFFFF):04X}"


def test_static_code_has_the_documented_tags_and_an_ascii_name():
    expected = f"0002010102112822{ACCOUNT}5204000053034045802KE5909Cafe Njia6007Nairobi8329{OWN}"
    assert codes.write(Code("KES", "till", "123456"), "Café  Njĩa", SETTINGS) == with_crc(expected)
    assert emv.read(codes.write(Code("KES", "till", "123456"), "最佳", SETTINGS))["59"] == "123456"


def test_crc_is_ccitt_false_and_lengths_count_characters():
    assert emv._crc("123456789") == "29B1"
    assert emv.read(with_crc("0002015902最佳6001X")) == {"59": "最佳", "60": "X"}


def test_irregular_code_is_read():
    objects = {"26": "not a template", "29": ACCOUNT.upper(), "30": "0008ke.go.qr", "01": "12", "53": "404"}
    text = emv.write(objects | {"62": "0103***0502A7", "82": "yesterday", "83": OWN})
    assert codes.read(f" {text[:-4]}{text[-4:].lower()}\r\n", SETTINGS) == Code("KES", "till", "123456", "A7")


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("https://example.com", "not an EMVCo"),
        (emv.write(SMALLEST).replace("123456", "123457"), "CRC"),
        (emv.write(SMALLEST | {"83": "0010m-pesa.com010203"}), "another operator"),
        (emv.write(SMALLEST | {"83": ""}), "another operator"),
        (emv.write(SMALLEST | {"29": ACCOUNT.replace("123456", "654321")}), "exactly one"),
        (emv.write(SMALLEST | {"83": OWN[:-2] + "02"}), "exactly one"),
        (emv.write(SMALLEST | {"53": "800"}), "not for a payment in KES"),
        (emv.write(SMALLEST | {"54": "10"}), "without a valid amount and expiry"),
        (with_crc("00020153034045303404"), "tag 53 twice"),
        (with_crc("0002015304404"), "wrong tag or length"),
    ],
)
def test_unusable_code_is_refused_with_the_reason(text, error):
    with pytest.raises(CodeError, match=error):
        codes.read(text, SETTINGS)


def test_length_limits():
    full = {str(tag): "x" * 99 for tag in range(80, 84)}
    assert len(longest := emv.write(full | {"84": "x" * 82})) == emv.CODE_CHARACTERS_MAX
    assert emv.read(longest)["84"] == "x" * 82
    with pytest.raises(CodeError, match="at most 512"):
        emv.read(emv.write(full | {"84": "x" * 83}))
    with pytest.raises(CodeError, match="more than 99"):
        emv.write({"80": "x" * 100})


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
        text = codes.write(code, "".join(dice.choices(LETTERS, k=40)), SETTINGS)
        assert codes.read(text, SETTINGS) == code
        at = dice.randrange(len(text) - 8)
        with pytest.raises(CodeError):
            codes.read(text[:at] + chr(ord(text[at]) ^ 1) + text[at + 1 :], SETTINGS)
        forged = text[:at] + "".join(dice.choices(LETTERS, k=dice.randint(0, 2))) + text[at + 1 : -8]
        try:
            assert codes.read(with_crc(forged), SETTINGS).amount_minor >= 0
        except CodeError:
            refused += 1
    assert 0 < refused < 500


@pytest.mark.parametrize(
    ("line", "field"), [(b"till_key = 3", "till_key"), (b"expire_s = 0", "expire_s"), (b"colour = 1", "colour")]
)
def test_invalid_document_names_the_field(line, field):
    with pytest.raises(ValueError, match=field):
        TERMS.parse(SAMPLE + line)
