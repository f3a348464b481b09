"""Passkeys, with an authenticator of a few lines."""

import hashlib
import html
import json
import re
import secrets

import cbor2
import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from webauthn.helpers import bytes_to_base64url as encoded

from console.limits import PASSKEYS_MAX, WRONG_TRIES_MAX
from console.login import passkeys
from tests.console.access.invited import PASSWORD, actions, is_inside
from tests.console.conftest import database_table

URL, REFUSED = "http://localhost:7171", "This passkey was not accepted"
SITE = hashlib.sha256(b"localhost").digest()


class Authenticator:
    def __init__(self):
        self.id, self.key, self.uses = secrets.token_bytes(16), ec.generate_private_key(ec.SECP256R1()), 0

    def make(self, client, public=None, **changes):
        point = self.key.public_key().public_numbers()
        public = {1: 2, 3: -7, -1: 1, -2: point.x.to_bytes(32), -3: point.y.to_bytes(32)} if public is None else public
        data = SITE + b"\x41" + bytes(20) + len(self.id).to_bytes(2) + self.id + cbor2.dumps(public)
        attested = cbor2.dumps({"fmt": "none", "attStmt": {}, "authData": data} | changes)
        return self.answer(clientDataJSON=asked(client, "create"), attestationObject=attested)

    def show(self, client, origin=URL):
        self.uses += 1
        data, question = SITE + b"\1" + self.uses.to_bytes(4), asked(client, "get", origin)
        signature = self.key.sign(data + hashlib.sha256(question).digest(), ec.ECDSA(hashes.SHA256()))
        return self.answer(clientDataJSON=question, authenticatorData=data, signature=signature)

    def answer(self, **parts):
        response = {name: encoded(part) for name, part in parts.items()}
        return json.dumps(
            {"id": encoded(self.id), "rawId": encoded(self.id), "type": "public-key", "response": response}
        )


def asked(client, kind, origin=URL):
    options = json.loads(html.unescape(re.search('data-options="([^"]+)"', client.last.text)[1]))
    return json.dumps({"type": f"webauthn.{kind}", "challenge": options["challenge"], "origin": origin}).encode()


def begun_with(key, person):
    person.open_invitation()
    person.choose(code="", passkey=key.make(person.client))
    return person


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def key():
    return Authenticator()


@pytest.fixture
def amina(served, invite, key):
    return begun_with(key, invite(served, url=URL))


def test_a_passkey_takes_the_place_of_the_codes(amina, key):
    client = amina.give_password()
    assert "This code is wrong" in client.post("/login/second", code=amina.code(1))
    shown = key.show(client)
    client.post("/login/second", passkey=shown)
    assert is_inside(client)
    assert REFUSED in amina.give_password().post("/login/second", passkey=shown)
    client, key.uses = amina.give_password(), 0
    assert REFUSED in client.post("/login/second", passkey=key.show(client))  # a copy, whose count is behind


def test_a_passkey_is_of_one_person_one_site_and_one_invitation(served, invite, amina, key):
    other, forged = Authenticator(), Authenticator()
    assert is_inside(begun_with(other, invite(served, "baraka", url=URL)).client)
    client, forged.id = amina.give_password(), key.id
    for shown, origin in ((other, URL), (forged, URL), (key, "http://localhost:7172")):
        assert REFUSED in client.post("/login/second", passkey=shown.show(client, origin))
    client = begun_with(Authenticator(), invite(served, url=URL)).give_password()
    assert REFUSED in client.post("/login/second", passkey=key.show(client))


@pytest.mark.usefixtures("amina")
def test_a_passkey_that_cannot_be_kept_does_not_use_up_the_invitation(served, invite, key):
    baraka = begun_with(key, invite(served, "baraka", url=URL))
    assert REFUSED in baraka.client.last.text
    assert is_inside(baraka.begin().log_in())


def test_more_passkeys_need_the_password_and_have_a_limit(amina):
    def add(proof=PASSWORD):
        return amina.client.post("/me/passkey", proof=proof, passkey=Authenticator().make(amina.client))

    amina.client.get("/me")
    assert "Wrong password" in add("wrong")
    for count in range(2, PASSKEYS_MAX + 1):
        assert f"Passkeys: {count}" in add()
    assert f"You already have {PASSKEYS_MAX} passkeys" in add()


def added_by(person):
    person.client.get("/me")
    person.client.post("/me/passkey", proof=PASSWORD, passkey=(key := Authenticator()).make(person.client))
    return key


def logged_in_with(key, person):
    client = person.give_password()
    client.post("/login/second", passkey=key.show(client))
    return client


def remove(client, kept=None, password=PASSWORD, code=""):
    client.get("/me/passkey/remove")
    return client.post("/me/passkey/remove", password=password, code=code, passkey=kept.show(client) if kept else "")


def test_a_passkey_removes_the_others_and_ends_their_sessions(served, amina, key):
    kept, thief = added_by(amina), logged_in_with(key, amina)
    assert "Wrong password" in remove(amina.client, kept, "wrong")
    assert REFUSED in remove(amina.client, Authenticator())
    assert "This code is wrong" in remove(amina.client, code=amina.code(1))  # she has no authenticator app
    assert is_inside(thief)
    assert "Passkeys: 1" in remove(amina.client, kept)
    assert actions(served)[-1] == "removed_passkeys"
    clients = (thief, logged_in_with(key, amina), logged_in_with(kept, amina))
    assert [is_inside(one) for one in clients] == [False, False, True]


def test_a_code_removes_all_own_passkeys_and_wrong_codes_are_limited(served, invite, amina):
    added_by(baraka := invite(served, "baraka", url=URL).begin())
    assert "Passkeys: 0" in remove(baraka.client, code=baraka.code())
    assert "Passkeys: 1" in amina.client.get("/me")
    for _ in range(WRONG_TRIES_MAX):
        remove(baraka.client, code=baraka.wrong_code())
    assert "Too many attempts" in remove(baraka.client, code=baraka.code(1))


def test_two_removals_at_once_leave_a_passkey(amina, key, monkeypatch):
    other, real = added_by(amina), passkeys.remove_others

    def overtaken(ctx, kept_id):
        real(ctx, other.id)
        real(ctx, kept_id)

    monkeypatch.setattr(passkeys, "remove_others", overtaken)
    assert REFUSED in remove(amina.client, key)
    assert is_inside(logged_in_with(other, amina))


def test_an_address_is_offered_no_passkey(served, invite):
    assert "passkey" not in invite(served).open_invitation()


def test_rubbish_is_no_passkey(served, amina, key):
    def rubbish(kind):
        yield from ("x", "null", "[]", "{}", "[" * 5_000, '{"id": "a", "rawId": "a", "response": {}}')
        for part in (b"", b"\xff", b"[]", b"1", b'{"type": 1, "challenge": 1, "origin": 1}', cbor2.dumps({"fmt": 1})):
            rest = {"attestationObject": part, "authenticatorData": part, "signature": part}
            yield key.answer(clientDataJSON=part, **rest)
            yield key.answer(clientDataJSON=asked(client, kind), **rest)

    def odd_makings():
        for public in (1, [], {}, {1: 2, 3: -7}, {1: 2, 3: -7, -1: 1, -2: b"a", -3: b"b"}):
            yield Authenticator().make(client, public)
        for form in ("packed", "tpm", "apple", "fido-u2f", "android-key", "android-safetynet"):
            for statement in (1, {"sig": 1, "alg": -7, "x5c": [b"a"], "response": 1, "ver": "1"}):
                yield Authenticator().make(client, fmt=form, attStmt=statement)
        for data in (1, "a" * 40, SITE + b"\xc1" + bytes(30)):
            yield Authenticator().make(client, authData=data)

    client = amina.client
    client.get("/me")
    for made in (rubbish("create"), odd_makings()):
        for one in made:
            assert REFUSED in client.post("/me/passkey", proof=PASSWORD, passkey=one), one
    client = amina.give_password()
    for one in rubbish("get"):
        served.parts.tries.was_right("amina", "second factor")
        assert REFUSED in client.post("/login/second", passkey=one), one
    assert not is_inside(client)
