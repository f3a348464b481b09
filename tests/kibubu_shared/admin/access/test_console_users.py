"""The file of the console's people, and their sealed keys."""

import stat

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.certificate_authority import CertificateError
from kibubu_shared.admin.access.console_users import (
    CARE,
    FINANCE,
    ConsoleUser,
    ConsoleUserError,
    folder_of,
    hash_of,
    own_key,
    read_people,
)


@pytest.fixture
def path(tmp_path):
    return tmp_path / "keys" / "people.json"


@pytest.fixture
def add(path, tmp_path):
    def invited(name, role=CARE):
        token = console_users.new_token()
        console_users.add(path, tmp_path / "certificates", name, ConsoleUser(role, hash_of(token)), token)
        return token

    return invited


def test_a_key_opens_with_its_invitation_alone_and_fits_a_certificate_of_role_and_name(path, add):
    token = add("amina", FINANCE)
    assert read_people(path) == {"amina": ConsoleUser(FINANCE, hash_of(token))}
    tls = console_users.own_tls(path, path, "amina")
    certificate = x509.load_pem_x509_certificate(tls.cert.read_bytes())
    assert certificate.subject.rfc4514_string() == f"CN={FINANCE}/amina"
    assert load_pem_private_key(own_key(path, "amina", token), None).public_key() == certificate.public_key()
    assert own_key(path, "amina", "another") == own_key(path, "amina", "") == own_key(path, "baraka", token) == b""
    assert b"ENCRYPTED" in tls.key.read_bytes()
    assert token not in path.read_text(encoding="utf-8")
    assert [stat.S_IMODE(one.stat().st_mode) for one in (path, tls.key, folder_of(path))] == [0o600, 0o400, 0o700]


def test_a_new_invitation_brings_another_key_and_so_another_secret(path, add):
    first = add("amina")
    former = own_key(path, "amina", first)
    key = own_key(path, "amina", add("amina"))
    assert own_key(path, "amina", first) == b""
    assert (
        len({console_users.secret_of(former), console_users.secret_of(key), console_users.secret_of(key, b"callbacks")})
        == 3
    )


def test_removal_takes_the_certificate_along_and_leaves_the_others(path, add):
    add("amina")
    add("x" * 20)
    console_users.remove(path, "amina")
    assert set(read_people(path)) == {one.stem for one in folder_of(path).iterdir()} == {"x" * 20}


@pytest.mark.parametrize("name", ["", "x" * 21, "amina\n", "../pin", "Amina", "-a", "é"])
def test_a_wrong_name_touches_no_file(path, add, name):
    folder_of(path).mkdir(parents=True)
    path.with_name("pin.key").touch()
    for change in (lambda: add(name), lambda: console_users.remove(path, name)):
        with pytest.raises(ConsoleUserError, match="NAME: must be 1 to 20"):
            change()
    assert {one.name for one in path.parent.rglob("*")} == {"people", "pin.key"}


def test_nobody_is_added_without_a_certificate(path, add):
    with pytest.raises(CertificateError, match="role must be one of"):
        add("amina", "king")
    assert read_people(path) == {}


def test_a_full_file_takes_a_new_invitation_but_no_new_person(add, monkeypatch):
    monkeypatch.setattr(console_users, "PEOPLE_MAX", 2)
    for name in ("amina", "baraka", "amina"):
        add(name)
    with pytest.raises(ConsoleUserError, match="there are 2 people already"):
        add("chebet")


@pytest.mark.parametrize("content", [b"", b"[]", b'{"amina": {"role": "care"}}', b'{"amina": {"role": "\xff"}}'])
def test_a_damaged_file_is_named_and_not_written_over(path, add, content):
    path.parent.mkdir()
    path.write_bytes(content)
    with pytest.raises(ConsoleUserError, match=r"people\.json"):
        add("baraka")
    assert path.read_bytes() == content
