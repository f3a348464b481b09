"""Wraps and unwraps keys with an AES key that stays inside a hardware security module (HSM), through PKCS#11.

The mechanism is CKM_AES_KEY_WRAP (RFC 3394), which detects a wrong wrapping key and changed bytes. Vendors disagree
about the padded variants, so a key is padded here with zeros to a multiple of eight bytes. The HSM is used only for the
length of one call, and never for a payment.
"""

from __future__ import annotations

import fcntl
import os
import secrets
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Annotated, Any

from msgspec import Meta, field

from kibubu_shared.process.config import Table
from kibubu_shared.process.key_formats import WrappedKey, WrappedKeys, fingerprint_of
from kibubu_shared.process.settings import FilePath, Text

_BLOCK_BYTES = 8
_WRAPPING_KEY_BITS = 256
_LIBRARY_LOCK = threading.Lock()  # A PKCS#11 library is initialised for one thread at a time.


class HsmSettings(Table, frozen=True, forbid_unknown_fields=True):
    module: Annotated[FilePath, "The vendor's PKCS#11 library."]
    token: Annotated[Text, "The label of the token (or partition) that holds the wrapping key."]
    pin_file: Annotated[FilePath, "The file with the token's user PIN, mode 0400."]
    environment: Annotated[
        dict[
            Annotated[str, Meta(pattern=r"\A[A-Za-z_][A-Za-z0-9_]*\Z")], Annotated[str, Meta(pattern=r"\A[^\x00]*\Z")]
        ],
        Meta(title="a text for each variable"),
        "Environment variables that the library reads, such as `SOFTHSM2_CONF`.",
    ] = field(default_factory=dict)


class HsmError(Exception):
    """The HSM cannot be used. The message names the setting to correct, and never shows a secret."""


class HsmPinError(HsmError):
    """The token refused the PIN. Retrying would lock the token."""


class Hsm:
    """One token of an HSM. Every method raises HsmError."""

    def __init__(self, settings: HsmSettings) -> None:
        self._settings = settings
        self._refusals: dict[str, str] = {}  # The message for each refused PIN, which is never presented again.

    def create_key(self, label: str) -> None:
        """Generate a wrapping key that cannot be read out of the HSM."""
        with self._session(f"create the key {label!r}", writes=True) as session:
            from pkcs11 import Attribute, KeyType, MechanismFlag

            if list(session.get_objects({Attribute.LABEL: label})):
                raise HsmError(f"the token {self._settings.token!r} already has a key with the label {label!r}")
            session.generate_key(
                KeyType.AES, _WRAPPING_KEY_BITS, id=secrets.token_bytes(8), label=label, store=True,
                capabilities=MechanismFlag.WRAP | MechanismFlag.UNWRAP,
                template={Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
            )  # fmt: skip

    def wrap(self, keys: Sequence[bytes], label: str) -> WrappedKeys:
        """Wrap the keys. The result has been unwrapped once, so it is safe to replace the original with it."""
        with self._session(f"wrap with the key {label!r}") as session:
            from pkcs11 import Attribute, KeyType, Mechanism, ObjectClass

            wrapping_key, wrapped = self._wrapping_key(session, label), []
            for key in keys:
                temporary = session.create_object({
                    Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: KeyType.GENERIC_SECRET,
                    Attribute.TOKEN: False, Attribute.EXTRACTABLE: True,
                    Attribute.VALUE: key + bytes(-len(key) % _BLOCK_BYTES),
                })  # fmt: skip
                ciphertext = wrapping_key.wrap_key(temporary, mechanism=Mechanism.AES_KEY_WRAP)
                wrapped.append(WrappedKey(fingerprint_of(key), len(key), ciphertext))
        result = WrappedKeys(label, tuple(wrapped))
        if self.unwrap(result) != tuple(keys):
            raise HsmError("the HSM did not return the keys that it had wrapped")
        return result

    def unwrap(self, wrapped: WrappedKeys) -> tuple[bytes, ...]:
        action = f"unwrap with its key {wrapped.label!r}, which may not be the key that wrapped this file"
        with self._session(action) as session:
            from pkcs11 import Attribute, KeyType, Mechanism, MechanismFlag, ObjectClass

            wrapping_key, keys = self._wrapping_key(session, wrapped.label), []
            for one in wrapped.keys:
                temporary = wrapping_key.unwrap_key(
                    ObjectClass.SECRET_KEY, KeyType.GENERIC_SECRET, one.ciphertext, mechanism=Mechanism.AES_KEY_WRAP,
                    capabilities=MechanismFlag(0), template={Attribute.SENSITIVE: False, Attribute.EXTRACTABLE: True},
                )  # fmt: skip
                keys.append(bytes(temporary[Attribute.VALUE][: one.length_bytes]))
        if tuple(map(fingerprint_of, keys)) != wrapped.fingerprints:
            raise HsmError("the unwrapped keys do not have the fingerprints that the file lists")
        return tuple(keys)

    @contextmanager
    def _session(self, action: str, *, writes: bool = False) -> Iterator[Any]:
        """Log in to the token. Closing the session destroys the temporary objects that were created in it."""
        try:
            import pkcs11
        except ModuleNotFoundError as error:
            raise HsmError("an HSM needs python-pkcs11: install Kibubu with the extra [hsm]") from error
        with _LIBRARY_LOCK, ExitStack() as files:
            settings, pin = self._settings, self._pin()
            # Processes on one machine take turns, because SoftHSM hides a token while another login rewrites it.
            with suppress(OSError):  # Some file systems have no locks.
                fcntl.flock(files.enter_context(settings.pin_file.open("rb")), fcntl.LOCK_EX)
            os.environ.update(
                {name: text for name, text in settings.environment.items() if os.environ.get(name) != text}
            )
            try:
                library = pkcs11.lib(str(settings.module))
            except (pkcs11.PKCS11Error, OSError) as error:
                raise HsmError(
                    f"hsm.module: {settings.module} cannot be loaded or initialised ({_reason(error)}); check the path "
                    "and the library's own configuration"
                ) from error
            try:
                with self._log_in(self._token(library), pin, writes=writes) as session:
                    yield session
            except pkcs11.PKCS11Error as error:
                raise HsmError(f"the token {settings.token!r} could not {action} ({_reason(error)})") from error
            finally:
                with suppress(pkcs11.PKCS11Error):
                    library.finalize()

    def _pin(self) -> str:
        path = self._settings.pin_file
        try:
            mode, pin = path.stat().st_mode, path.read_text(encoding="utf-8").rstrip("\r\n")
        except OSError as error:  # The path is not shown, because somebody may have entered the PIN instead.
            raise HsmError(f"hsm.pin_file: the file cannot be read: {error.strerror}") from None
        except ValueError:
            raise HsmError("hsm.pin_file: must be a file of UTF-8 text") from None
        if mode & 0o077:
            raise HsmError(f"hsm.pin_file: {path} is accessible to other users; set its mode to 0400")
        if not pin:
            raise HsmError(f"hsm.pin_file: {path} is empty")
        if pin in self._refusals:
            raise HsmPinError(self._refusals[pin])
        return pin

    def _token(self, library: Any) -> Any:
        tokens, label = list(library.get_tokens()), self._settings.token
        found = [token for token in tokens if token.label == label]
        if len(found) != 1:
            labels = ", ".join(repr(token.label) for token in tokens if token.label) or "none"
            raise HsmError(f"hsm.token: exactly one token must have the label {label!r}; this user can see {labels}")
        return found[0]

    def _log_in(self, token: Any, pin: str, *, writes: bool) -> Any:
        from pkcs11 import PinExpired, PinIncorrect, PinInvalid, PinLenRange, PinLocked

        try:
            return token.open(rw=writes, user_pin=pin)
        except (PinIncorrect, PinInvalid, PinLenRange, PinExpired, PinLocked) as error:
            self._refusals[pin] = (
                f"hsm.pin_file: the token {token.label!r} refused the PIN in {self._settings.pin_file} "
                f"({_reason(error)}). Correct it before you try again, because repeated failures can lock the token"
            )
            raise HsmPinError(self._refusals[pin]) from error

    def _wrapping_key(self, session: Any, label: str) -> Any:
        from pkcs11 import Attribute, KeyType, ObjectClass

        wanted = {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: KeyType.AES, Attribute.LABEL: label}
        found, token = list(session.get_objects(wanted)), self._settings.token
        if len(found) != 1:
            raise HsmError(f"the token {token!r} must have one AES key with the label {label!r}, but has {len(found)}")
        if not (found[0][Attribute.WRAP] and found[0][Attribute.UNWRAP]):
            raise HsmError(f"the key {label!r} in the token {token!r} must allow CKA_WRAP and CKA_UNWRAP")
        return found[0]


def _reason(error: Exception) -> str:
    return str(error) or type(error).__name__
