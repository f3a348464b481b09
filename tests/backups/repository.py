"""Creates an empty restic repository whose key is cheap to open.

`restic init` tunes scrypt to half a second, which every later command then spends. The format is in restic's manual,
under "References".
"""

import hashlib
import json
import os
import subprocess
import time
from base64 import b64encode

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

PASSWORD = "for this test"
_POLYNOMIAL = "3da3358b4dc173"  # irreducible and of degree 53, as the chunker requires


def use_new_repository(folder, monkeypatch, *, locked_at_s=None):
    """`locked_at_s` is the time of an exclusive lock, such as a prune leaves when it is killed on another host."""
    master = os.urandom(64)
    for name in ("data", "index", "keys", "locks", "snapshots"):
        (folder / name).mkdir(parents=True)
    _write_key(folder, {"encrypt": master[:32], "mac": {"k": master[32:48], "r": master[48:]}})
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": _POLYNOMIAL}
    (folder / "config").write_bytes(_encrypted(master, config))
    if locked_at_s is not None:
        locked_at = time.strftime("%FT%TZ", time.gmtime(locked_at_s))
        lock = _encrypted(master, {"time": locked_at, "exclusive": True, "hostname": "gone", "pid": 1})
        (folder / "locks" / hashlib.sha256(lock).hexdigest()).write_bytes(lock)
    monkeypatch.setenv("RESTIC_REPOSITORY", str(folder))
    monkeypatch.setenv("RESTIC_PASSWORD", PASSWORD)
    return folder


def cheapen_key(folder):
    """Replace the key file that `restic init` has written. The password and the master key stay."""
    command = ["restic", "--no-cache", "--no-lock", "--quiet", "--repo", folder, "cat", "masterkey"]
    (costly,) = (folder / "keys").iterdir()
    _write_key(folder, json.loads(subprocess.check_output(command)))
    costly.unlink()


def _write_key(folder, master):
    derived = hashlib.scrypt(PASSWORD.encode(), salt=(salt := os.urandom(64)), n=2, r=1, p=1)
    key = _json({"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": salt, "data": _encrypted(derived, master)})
    (folder / "keys" / hashlib.sha256(key).hexdigest()).write_bytes(key)


def files_in(folder):
    return sorted((path for path in folder.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)


def flip_byte(path):
    data = bytearray(path.read_bytes())
    data[40] ^= 1
    path.chmod(0o600)
    path.write_bytes(data)


def _json(value):
    return json.dumps(value, default=lambda raw: b64encode(raw).decode()).encode()


def _encrypted(key, value):
    def aes(part, data):
        return Cipher(algorithms.AES(part), modes.CTR(nonce)).encryptor().update(data)

    nonce = os.urandom(16)
    text = aes(key[:32], _json(value))
    return nonce + text + Poly1305.generate_tag(key[48:] + aes(key[32:48], bytes(16)), text)
