"""This module defines the console's configuration file, and loads and validates it."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated
from urllib.parse import urlsplit

from msgspec import Meta

from console.database.engine import Postgres
from kibubu_client import TlsFiles
from kibubu_shared.admin.access.certificates import INDEX_KEY, INDEX_KEY_BYTES
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import (
    IS_CURRENCY,
    Address,
    FilePath,
    Listen,
    Log,
    Nodes,
    OperatorTable,
    OptionalPath,
    TlsPaths,
    Traces,
    between,
    host_and_port,
    secret_in,
)

_Addresses = Annotated[tuple[Address, ...], Meta(title="a list of host:port")]
_Words = Annotated[tuple[Annotated[str, Meta(pattern=r"\A\S+\Z")], ...], Meta(title="a list of strings without spaces")]


class ConsoleListen(Listen, frozen=True):
    http: Annotated[Address, "The HTTP address for browsers. It must be a loopback address unless `behind_tls` is set."]


class Watch(Table, frozen=True, forbid_unknown_fields=True):
    metrics: Annotated[_Addresses, "The `listen.metrics` addresses of nodes and edges, to show rates and queues."] = ()
    outboxes: Annotated[
        _Addresses, "The `listen.metrics` addresses of SMS outboxes, to show their queues and the status of each SMS."
    ] = ()


class Restart(Table, frozen=True, forbid_unknown_fields=True):
    command: Annotated[str, "The command that restarts {node} on {host}, as for `kibubu restart`."] = ""
    home: Annotated[OptionalPath, "For a local cluster, its `KIBUBU_HOME`, instead of `command`."] = None
    port_base: Annotated[int, between(1_024, 65_435), "For a local cluster, its `KIBUBU_PORT_BASE`."] = 7_100


class Sso(Table, frozen=True, forbid_unknown_fields=True):
    issuer: Annotated[str, "The URL of the OpenID Connect provider. The redirect path is /sso/back."] = ""
    client_id: Annotated[str, "The console's client ID at the provider."] = ""
    secret_file: Annotated[OptionalPath, "The file with the client secret."] = None
    require_auth_time: Annotated[bool, "Reject an ID token that does not state when the user logged in."] = False
    acr_values: Annotated[_Words, "The authentication levels to request. The token's `acr` must be one of them."] = ()
    amr_values: Annotated[
        _Words, "The methods that count as a second factor. The token's `amr` must name one of them."
    ] = ()


class DatabaseSettings(Table, frozen=True, forbid_unknown_fields=True):
    url: Annotated[
        str, "The PostgreSQL database, as postgresql://user@host/name. Without it, SQLite files in `data_dir` are used."
    ] = ""
    password_file: Annotated[OptionalPath, "The file with the password of the database user."] = None
    retention_months: Annotated[
        int,
        between(0, 1_200),
        "How many whole months of payments the search index keeps before the current month. 0 keeps all.",
    ] = 0


class ComplianceSettings(Table, frozen=True, forbid_unknown_fields=True):
    start_delay_s: Annotated[
        int,
        between(0, 600),
        "How long after its own start the console starts the compliance worker, which then catches up.",
    ] = 60


class ConsoleFile(Table, frozen=True):
    nodes: Nodes
    analysts_file: Annotated[
        FilePath, "The analysts who log in with only a token. `kibubu fraud analyst` writes this file."
    ]
    listen: ConsoleListen
    tls: TlsPaths
    people_file: Annotated[OptionalPath, "All other users. `kibubu console invite` writes this file."] = None
    authority_dir: Annotated[
        OptionalPath,
        "The folder with the certificate authority's key, if the console itself is to invite approved users. "
        "Whoever controls the console's host can then issue any certificate.",
    ] = None
    data_dir: Annotated[
        OptionalPath, "The folder for the SQLite files. `people_file` requires it or `database.url`."
    ] = None
    currency: Annotated[str, IS_CURRENCY, "The currency that pages show first. By default, `operator.currency`."] = ""
    behind_tls: Annotated[
        bool, "Declares that a TLS proxy is in front of the console. Cookies are then sent over TLS only."
    ] = False
    host_names: Annotated[
        tuple[str, ...], Meta(title="a list of strings"), "The host names by which browsers reach the proxy."
    ] = ()
    database: DatabaseSettings = DatabaseSettings()
    compliance: ComplianceSettings = ComplianceSettings()
    watch: Watch = Watch()
    restart: Restart = Restart()
    sso: Sso = Sso()
    log: Log = Log()
    traces: Traces = Traces()
    operator: OperatorTable = OperatorTable()


@dataclass(frozen=True, slots=True)
class ConsoleConfig:
    path: Path
    file: ConsoleFile
    http_address: tuple[str, int]
    metrics_address: tuple[str, int]
    tls: TlsFiles
    host_names: tuple[str, ...]  # the accepted Host headers: the listen address and the proxy's names
    sso_secret: str
    place: Path | Postgres | None  # of the records and the search index
    index_key: bytes = field(repr=False)  # empty if its file does not exist


def load_config(path: Path) -> ConsoleConfig:
    """Return the validated configuration. Raises ConfigError."""
    with reading(path, ConsoleFile) as file:
        file.operator.apply()
        host, port = host_and_port(file.listen.http)
        if not file.behind_tls and not is_loopback(host):
            raise ConfigError(
                "listen.http: must be a loopback address, or behind_tls = true with a TLS proxy before it: passwords "
                "and cookies must not cross a network in the clear"
            )
        if file.people_file is not None and file.data_dir is None and not file.database.url:
            raise ConfigError("data_dir: missing, and people_file needs it")
        if file.authority_dir is not None and not (file.people_file and (file.authority_dir / "ca.crt").is_file()):
            raise ConfigError("authority_dir: must be the folder with ca.crt and its key, and needs people_file")
        own_names = [f"{host}:{port}", *([] if file.behind_tls else [f"localhost:{port}"])]  # passkeys need a host name
        return ConsoleConfig(
            path=path.absolute(),
            file=file,
            http_address=(host, port),
            metrics_address=host_and_port(file.listen.metrics),
            tls=TlsFiles(file.tls.ca, file.tls.cert, file.tls.key),
            host_names=(*own_names, *file.host_names),
            sso_secret=_sso_secret(file.sso),
            place=_postgres(file.database) or file.data_dir,
            index_key=_index_key(file.analysts_file.parent / INDEX_KEY),
        )


def _index_key(path: Path) -> bytes:
    """Read the key of the index's names. No setting names it, so that release 0.3.0 accepts the same configuration."""
    key = secret_in(path if path.exists() else None, INDEX_KEY)
    if 0 < len(key) < INDEX_KEY_BYTES:
        raise ConfigError(f"{INDEX_KEY}: {path}: must hold at least {INDEX_KEY_BYTES} bytes, holds {len(key)}")
    return key


def _postgres(database: DatabaseSettings) -> Postgres | None:
    if not database.url:
        if database.password_file is not None:
            raise ConfigError("database.url: missing, and database.password_file needs it")
        return None
    import psycopg  # slow to import, and not needed with SQLite

    try:
        is_valid = bool(psycopg.conninfo.conninfo_to_dict(database.url))
    except psycopg.Error:
        is_valid = False
    if not is_valid or not database.url.startswith(("postgresql://", "postgres://")):
        raise ConfigError("database.url: must be a URL such as postgresql://user@host/name")  # it may hold a password
    return Postgres(database.url, secret_in(database.password_file, "database.password_file").decode(errors="replace"))


def _sso_secret(sso: Sso) -> str:
    if sso == Sso():
        return ""
    if not (sso.issuer and sso.client_id and sso.secret_file):
        raise ConfigError("sso: needs issuer, client_id and secret_file")
    try:
        scheme, host = urlsplit(sso.issuer).scheme, urlsplit(sso.issuer).hostname or ""
    except ValueError as error:
        raise ConfigError(f"sso.issuer: must be a URL, is {sso.issuer!r}") from error
    if scheme != "https" and not (scheme == "http" and is_loopback(host)):
        raise ConfigError(f"sso.issuer: must begin with https://, is {sso.issuer!r}")
    return secret_in(sso.secret_file, "sso.secret_file").decode(errors="replace")
