"""This package is Kibubu's public Python client.

The client finds the leader, retries calls with the same ID, and combines concurrent calls into batches.
"""

import importlib.util
from typing import TYPE_CHECKING

from kibubu_client.errors import AheadOfLogError, InvalidRequestError, KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_client.ids import id_bytes, new_id
from kibubu_client.reasons import reason

# These names import gRPC, numpy and the messages of every service, so they are loaded on first use.
if TYPE_CHECKING:
    from kibubu_client.channels import TlsFiles
    from kibubu_client.client import Client
    from kibubu_client.feed import Feed
    from kibubu_client.records import pack_transfer
else:
    _MODULES = {"Client": "client", "TlsFiles": "channels", "Feed": "feed", "pack_transfer": "records"}

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            if name.isidentifier() and importlib.util.find_spec(f"{__name__}.{name}"):
                return importlib.import_module(f"{__name__}.{name}")
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        globals()[name] = getattr(importlib.import_module(f"{__name__}.{_MODULES[name]}"), name)
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})


__all__ = [
    "AheadOfLogError",
    "Client",
    "Feed",
    "InvalidRequestError",
    "KibubuError",
    "NotAppliedError",
    "TlsFiles",
    "UnknownOutcomeError",
    "id_bytes",
    "new_id",
    "pack_transfer",
    "reason",
]
