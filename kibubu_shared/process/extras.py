"""Lists the optional dependencies (extras) of a host, and explains what to install when one is missing.

The kibubu-host distribution is built from this table (deploy/packaging/host), with the versions in pyproject.toml. A
dependency that belongs to no extra is always installed. The kibubu distribution always has what `kibubu up` needs, and
its own extras in pyproject.toml have the same names as here.
"""

from __future__ import annotations

import json
import shlex
import sys
from importlib import metadata
from types import TracebackType
from typing import Any

MAIN_DISTRIBUTION, HOST_DISTRIBUTION = "kibubu", "kibubu-host"
_KERNELS = ("numba", "llvmlite")
_LEARNERS = ("catboost", "lightgbm", "scikit-learn")
_SERVER = ("uvloop", "opentelemetry-sdk", "opentelemetry-exporter-otlp-proto-http")
_HTTP_SERVER = (*_SERVER, "uvicorn", "httptools")
_NODE = (*_KERNELS, *_SERVER, "grpcio-reflection", "pysyncobj", "lmdb", "blake3", "zlib-ng")
_EDGE = (
    *_HTTP_SERVER, "redis", "smpplib", "certifi", "falcon", "swagger-ui-bundle", "aiohttp", "aiohappyeyeballs", "segno",
)  # fmt: skip
_CONSOLE = (
    *_HTTP_SERVER, "starlette", "jinja2", "itsdangerous", "python-multipart", "argon2-cffi", "pyotp", "segno",
    "webauthn", "authlib", "httpx2", "mt-940", "sqlalchemy", "alembic", "psycopg", "rapidfuzz", "anyascii",
    "xmlschema", "zxcvbn",
)  # fmt: skip
_SIDECAR = (*_KERNELS, *_SERVER, "grpcio-reflection")
LIBRARIES = {
    "node": _NODE,
    "archive": ("pyarrow",),
    "edge": _EDGE,
    "sidecar": _SIDECAR,
    "console": _CONSOLE,
    "fraud": (*_SIDECAR, *_CONSOLE),  # Hosts of earlier releases rely on this extra for the console too.
    "pdf": ("fpdf2", "uharfbuzz", "anyascii", "matplotlib"),  # matplotlib supplies the fonts.
    "hsm": ("python-pkcs11",),
    "brokers": ("nats-py", "confluent-kafka"),
    "training": (*_KERNELS, *_LEARNERS, "scipy", "jinja2", "polars", "pyarrow", "matplotlib"),
    "bench": ("tigerbeetle",),  # kibubu-host has no benchmarks.
}
# A host's node can receive an archive from another node at any time, so it always has these libraries.
OF_HOSTS = {extra: names for extra, names in LIBRARIES.items() if extra != "bench"}
OF_HOSTS["node"] += LIBRARIES["archive"]
OF_SERVICE = {
    "node": "node", "backup": "node", "fraud": "sidecar", "review": "console",
    "edge": "edge", "sms": "edge", "smpp": "edge", "api": "edge", "connectors": "edge",
}  # fmt: skip
OF_LOCAL_CLUSTER = ("node", "edge", "fraud")
# A library can belong to several extras. The module that tried to import it decides which extra is suggested.
_OF_CODE = {
    "kibubu_shared.admin.reports.statement_pdf": "pdf", "fraud.serve": "sidecar", "fraud.review_page": "console",
    "fraud": "training", "node": "node", "console": "console",
    "ussd_edge": "edge", "api_edge": "edge", "connectors": "edge",
}  # fmt: skip
_LIBRARY_OF_MODULE = {
    "argon2": "argon2-cffi",
    "fpdf": "fpdf2",
    "opentelemetry": "opentelemetry-sdk",
    "nats": "nats-py",
    "pkcs11": "python-pkcs11",
    "mt940": "mt-940",
    "sklearn": "scikit-learn",
    "grpc_reflection": "grpcio-reflection",
}


def missing(extra: str) -> list[str]:
    """Return the libraries of this extra that are not installed."""
    return [name for name in LIBRARIES[extra] if not any(metadata.distributions(name=name))]


def lacking(*extras: str) -> str | None:
    """Return installation instructions if any of these extras is incomplete, and otherwise None."""
    absent = [extra for extra in extras if missing(extra)]
    return _how_to_install(",".join(absent)) if absent else None


def advice(error: ModuleNotFoundError) -> str | None:
    """Return instructions to install the extra that has the missing module, or None if no extra has it."""
    module = error.name or ""
    library = _LIBRARY_OF_MODULE.get(module, module.replace("_", "-"))
    helping = [extra for extra in (*_extras_of_importers(error), *LIBRARIES) if library in LIBRARIES[extra]]
    return _how_to_install(helping[0]) if helping else None


def advise_instead_of_traceback() -> None:
    """Make this program print `advice` if it ends because a library is missing."""
    print_traceback = sys.excepthook

    def advise(kind: type[BaseException], error: BaseException, traceback: TracebackType | None) -> None:
        if isinstance(error, ModuleNotFoundError) and (text := advice(error)):
            sys.stderr.write(f"Error: {text}\n")
        else:
            print_traceback(kind, error, traceback)

    sys.excepthook = advise


def _extras_of_importers(error: ModuleNotFoundError) -> list[str]:
    extras, step = [], error.__traceback__
    while step is not None:
        names = step.tb_frame.f_globals  # Under `python -m`, only the module's spec has its real name.
        importer = f"{getattr(names.get('__spec__'), 'name', names.get('__name__'))}."
        extras += [extra for code, extra in _OF_CODE.items() if importer.startswith(f"{code}.")]
        step = step.tb_next
    return extras


def _how_to_install(extras: str) -> str:
    """Return the command that adds these extras to the installed distribution.

    It always names a source, since an index may have an unrelated package.
    """
    name = MAIN_DISTRIBUTION if any(metadata.distributions(name=MAIN_DISTRIBUTION)) else HOST_DISTRIBUTION
    origin = _origin_of(name)
    if origin.get("dir_info", {}).get("editable"):
        return f"this needs the extra [{extras}]; install it in the checkout:\n  make setup"
    source = _url_of(origin)
    folder = "." if name == MAIN_DISTRIBUTION else "./deploy/packaging/host"
    wanted = f"{name}[{extras}] @ {source}" if source else f"{folder}[{extras}]"
    command = shlex.join([sys.executable, "-m", "pip", "install", wanted])
    return f"this needs the extra [{extras}]; install it{'' if source else ' from the sources of Kibubu'}:\n  {command}"


def _origin_of(distribution: str) -> dict[str, Any]:
    """Return the record of where a distribution was installed from (PEP 610), which is empty if that is unknown."""
    try:
        origin: dict[str, Any] = json.loads(metadata.distribution(distribution).read_text("direct_url.json") or "{}")
    except metadata.PackageNotFoundError:
        return {}
    return origin


def _url_of(origin: dict[str, Any]) -> str:
    url = str(origin.get("url", ""))
    if repository := origin.get("vcs_info"):
        url = f"{repository['vcs']}+{url}@{repository['commit_id']}"
    return f"{url}#subdirectory={origin['subdirectory']}" if origin.get("subdirectory") else url
