"""Tests key wrapping against a real SoftHSM token, and the format of wrapped files."""

from __future__ import annotations

import sys
from dataclasses import replace as replace_field
from pathlib import Path

import pkcs11
import pytest
from cryptography.hazmat.primitives.keywrap import aes_key_wrap
from msgspec.structs import replace
from pkcs11 import Attribute, KeyType, ObjectClass

from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.admin.access.key_wrapping import read_hsm_settings
from kibubu_shared.process.hsm import Hsm, HsmError, HsmPinError, HsmSettings
from kibubu_shared.process.key_formats import (
    KeyKind,
    WrappedKey,
    WrappedKeys,
    pin_fingerprints_in,
    pin_keys_in,
    wrapped_content,
    wrapped_in,
)
from tests.softhsm import MODULE, PIN, create_token

KEYS = (bytes(range(32)), b"a key from openssl rand -hex, with its newline\n", bytes(range(33, 66)) + b"\0\0")


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> HsmSettings:
    create_token(tmp_path, monkeypatch)
    made = read_hsm_settings(tmp_path)
    Hsm(made).create_key("first")
    return made


def import_key(label: str, value: bytes, *, may_wrap: bool) -> None:
    library = pkcs11.lib(MODULE)
    with library.get_token(token_label="bank").open(rw=True, user_pin=PIN) as session:
        session.create_object({
            Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: KeyType.AES, Attribute.TOKEN: True,
            Attribute.LABEL: label, Attribute.VALUE: value, Attribute.WRAP: may_wrap, Attribute.UNWRAP: True,
        })  # fmt: skip
    library.finalize()


def test_keys_of_any_length_come_back_unchanged(settings: HsmSettings) -> None:
    content = wrapped_content(KeyKind.PIN, Hsm(settings).wrap(KEYS, "first"))
    assert not [key for key in KEYS if key in content or key.hex().encode() in content]
    assert Hsm(settings).unwrap(wrapped_in(content, KeyKind.PIN)) == KEYS


def test_wrapping_is_that_of_rfc_3394(settings: HsmSettings) -> None:
    import_key("known", b"k" * 32, may_wrap=True)
    assert Hsm(settings).wrap(KEYS[:1], "known").keys[0].ciphertext == aes_key_wrap(b"k" * 32, KEYS[0])


def test_created_key_cannot_be_exported_or_created_twice(settings: HsmSettings) -> None:
    with pytest.raises(HsmError, match="already has a key with the label 'first'"):
        Hsm(settings).create_key("first")
    library = pkcs11.lib(MODULE)
    with library.get_token(token_label="bank").open(user_pin=PIN) as session:
        assert session.get_key(label="first")[Attribute.NEVER_EXTRACTABLE]
    library.finalize()


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"module": Path("/missing/library.so")}, r"hsm\.module: /missing/library\.so cannot be loaded"),
        ({"module": Path(__file__)}, r"hsm\.module: .* cannot be loaded"),
        ({"environment": {"SOFTHSM2_CONF": "/missing.conf"}}, r"hsm\.module: .* the library's own configuration"),
        ({"token": "other"}, r"hsm\.token: .* label 'other'; this user can see 'bank'"),
        ({"pin_file": Path(PIN)}, r"hsm\.pin_file: the file cannot be read"),
        ({"pin_file": Path(__file__)}, r"hsm\.pin_file: .* is accessible to other users"),
    ],
)
def test_wrong_setting_is_named(settings: HsmSettings, change: dict, message: str) -> None:
    with pytest.raises(HsmError, match=message) as caught:
        Hsm(replace(settings, **change)).wrap(KEYS, "first")
    assert PIN not in str(caught.value)
    assert Hsm(settings).wrap(KEYS, "first").label == "first"


def test_wrong_wrapping_key_is_named(settings: HsmSettings) -> None:
    hsm = Hsm(settings)
    wrapped = hsm.wrap(KEYS, "first")
    with pytest.raises(HsmError, match="one AES key with the label 'second', but has 0"):
        hsm.unwrap(replace_field(wrapped, label="second"))
    hsm.create_key("second")
    with pytest.raises(HsmError, match="may not be the key that wrapped this file"):
        hsm.unwrap(replace_field(wrapped, label="second"))
    import_key("limited", b"k" * 32, may_wrap=False)
    with pytest.raises(HsmError, match="must allow CKA_WRAP"):
        hsm.wrap(KEYS, "limited")


def test_refused_pin_is_presented_only_once(settings: HsmSettings) -> None:
    hsm = Hsm(settings)
    write_secret(settings.pin_file, b"wrong-pin")
    causes = []
    for _ in range(2):
        with pytest.raises(HsmPinError, match=r"hsm\.pin_file: the token 'bank' refused the PIN") as caught:
            hsm.wrap(KEYS, "first")
        causes.append(type(caught.value.__cause__))
    assert causes == [pkcs11.PinIncorrect, type(None)]
    assert "wrong-pin" not in str(caught.value)
    write_secret(settings.pin_file, PIN.encode())
    assert hsm.unwrap(hsm.wrap(KEYS, "first")) == KEYS


def test_missing_library_names_the_extra(settings: HsmSettings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "pkcs11", None)
    with pytest.raises(HsmError, match=r"the extra \[hsm\]"):
        Hsm(settings).wrap(KEYS, "first")


def test_truncated_or_swapped_file_is_never_taken_for_a_key() -> None:
    wrapped = WrappedKeys("a label", (WrappedKey("0a1b2c3d", 32, b"x" * 40), WrappedKey("4e5f6a7b", 32, b"y" * 40)))
    content = wrapped_content(KeyKind.PIN, wrapped)
    assert pin_fingerprints_in(content) == ("0a1b2c3d", "4e5f6a7b")
    for length in range(len(content) - 1):
        with pytest.raises(ValueError, match=r"damaged|format version|at least 32"):
            pin_fingerprints_in(content[:length])
    with pytest.raises(ValueError, match="may be swapped"):
        pin_fingerprints_in(wrapped_content(KeyKind.MASTER, wrapped))
    with pytest.raises(ValueError, match="format version"):  # This parser is the one of release 0.2.0.
        pin_keys_in(content)
