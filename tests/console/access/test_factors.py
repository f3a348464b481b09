"""The seal, at its real cost."""

from pathlib import Path

from argon2.low_level import Type, hash_secret_raw
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from console.access.factors import Secrets
from console.access.roster import Member
from kibubu_shared.admin.access.console_users import CARE, ConsoleUser


def test_the_seal_stays_as_it_is_stored_for_no_row_says_its_cost(served):
    """Were a library to change its profile, nobody's password would open any more."""
    member = Member("amina", ConsoleUser(CARE, "hash"), Path())
    salt, sealed = served.parts.factors.sealed(member, Secrets("invitation", "SECRET"), "maji ya chai")
    key = hash_secret_raw(b"maji ya chai", salt, 3, 65_536, 4, 32, Type.ID)
    opened = AESGCM(key).decrypt(sealed[:12], sealed[12:], b"amina")
    assert opened == b'{"invitation":"invitation","code_secret":"SECRET"}'
