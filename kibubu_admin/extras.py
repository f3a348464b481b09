"""Which libraries a host needs only for one kind of work, and what to install when one is missing.

The distribution kibubu-host is built from this table (packaging/host): it takes the versions from pyproject.toml, and a
dependency that is named in no extra here is always installed.
"""

from __future__ import annotations

import json
import shlex
import sys
from importlib import metadata

HOST_DISTRIBUTION = "kibubu-host"
_KERNELS = ("numba", "llvmlite")
_MODEL = (*_KERNELS, "catboost", "scipy", "jinja2")
_SERVER = ("uvloop", "opentelemetry-sdk", "opentelemetry-exporter-otlp-proto-http")
_HTTP_SERVER = (*_SERVER, "uvicorn", "httptools")
_NODE = (*_KERNELS, *_SERVER, "grpcio-reflection", "pysyncobj", "lmdb", "blake3", "zlib-ng", "pyarrow")
_EDGE = (*_HTTP_SERVER, "redis", "smpplib", "certifi", "falcon", "swagger-ui-bundle", "aiohttp", "aiohappyeyeballs")
_CONSOLE = (
    *_HTTP_SERVER, "starlette", "jinja2", "itsdangerous", "python-multipart", "argon2-cffi", "pyotp", "segno",
    "webauthn", "authlib", "httpx2",
)  # fmt: skip
_FRAUD = (*_MODEL, *_CONSOLE, "grpcio-reflection")  # with it came the analysts' page, so the console does
LIBRARIES = {
    "node": _NODE,
    "edge": _EDGE,
    "fraud": _FRAUD,
    "console": _CONSOLE,
    "pdf": ("fpdf2", "uharfbuzz", "anyascii", "matplotlib"),  # the fonts are those of matplotlib
    "training": (*_MODEL, "polars", "pyarrow", "lightgbm", "scikit-learn", "matplotlib"),
    "bench": (*_NODE, *_EDGE, *_FRAUD, "matplotlib", "psycopg", "tigerbeetle"),  # it starts whole clusters
}
OF_SERVICE = {
    "node": "node", "backup": "node", "fraud": "fraud", "review": "console",
    "edge": "edge", "sms": "edge", "smpp": "edge", "api": "edge",
}  # fmt: skip
OF_LOCAL_CLUSTER = ("node", "edge", "fraud")
# Several extras have the same library, so the code that wants it decides which of them is advised.
_OF_CODE = {
    "cluster.bench": "bench", "cluster.chaos": "bench", "kibubu_admin.reports.statement_pdf": "pdf",
    "fraud": "training", "node": "node", "console": "console",
}  # fmt: skip
_LIBRARY_OF_MODULE = {"fpdf": "fpdf2", "sklearn": "scikit-learn", "grpc_reflection": "grpcio-reflection"}


def missing(extra: str) -> list[str]:
    """The libraries of this extra that are not installed."""
    return [name for name in LIBRARIES[extra] if not any(metadata.distributions(name=name))]


def lacking(*extras: str) -> str | None:
    """What to install so that all these extras are whole; None when they are."""
    absent = [extra for extra in extras if missing(extra)]
    return _how_to_install(",".join(absent)) if absent else None


def advice(error: ModuleNotFoundError) -> str | None:
    """What to install against this error; None when no extra would help."""
    module = error.name or ""
    library = _LIBRARY_OF_MODULE.get(module, module.replace("_", "-"))
    helping = [extra for extra in (*_extras_of_importers(error), *LIBRARIES) if library in LIBRARIES[extra]]
    return _how_to_install(helping[0]) if helping else None


def _extras_of_importers(error: ModuleNotFoundError) -> list[str]:
    extras, step = [], error.__traceback__
    while step is not None:
        importer = f"{step.tb_frame.f_globals.get('__name__')}."
        extras += [extra for code, extra in _OF_CODE.items() if importer.startswith(f"{code}.")]
        step = step.tb_next
    return extras


def _how_to_install(extras: str) -> str:
    """Never by bare name: under that name an index may have a stranger's package."""
    source = _installed_from()
    wanted = f"{HOST_DISTRIBUTION}[{extras}] @ {source}" if source else f"./packaging/host[{extras}]"
    command = shlex.join([sys.executable, "-m", "pip", "install", wanted])
    return f"this needs the extra [{extras}]; install it{'' if source else ' from the sources of Kibubu'}:\n  {command}"


def _installed_from() -> str:
    """The address that the installer wrote down (PEP 610), or nothing."""
    try:
        origin = json.loads(metadata.distribution(HOST_DISTRIBUTION).read_text("direct_url.json") or "{}")
    except metadata.PackageNotFoundError:
        return ""
    url = str(origin.get("url", ""))
    if repository := origin.get("vcs_info"):
        url = f"{repository['vcs']}+{url}@{repository['commit_id']}"
    return f"{url}#subdirectory={origin['subdirectory']}" if origin.get("subdirectory") else url
