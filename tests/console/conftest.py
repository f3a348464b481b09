"""The console's certificates and configuration, and the console itself without a cluster behind it."""

import asyncio
import shutil
import socket
from contextlib import closing
from pathlib import Path

import httpx
import pytest
from argon2.profiles import CHEAPEST
from prometheus_client import CollectorRegistry
from psycopg.conninfo import conninfo_to_dict

from console.access import factors
from console.access.roster import Roster
from console.app import application
from console.config import load_config
from console.database.engine import Postgres
from console.index.search_index import SearchIndex
from console.records import FILE_NAME, Records, secret
from console.state import AppState
from kibubu_client.errors import NotAppliedError
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.calls import Caller
from tests.console import postgres
from tests.console.access.invited import Invited
from tests.console.client import Client

HOST = "127.0.0.1:7171"


@pytest.fixture(scope="session")
def authority_folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    ensure_certificates(folder, [("review", "review")])
    return folder


@pytest.fixture(scope="session")
def postgres_server():
    with postgres.running() as server:
        yield server


def _migrate(place):
    """Make the tables once, because copying them is much quicker. Each copy gets a secret of its own."""
    with closing(Records(place)) as made, made.transaction("secret") as db:
        db.execute(secret.delete())


@pytest.fixture(scope="session")
def postgres_template(postgres_server):
    with postgres_server.database() as database:
        _migrate(database)
        yield conninfo_to_dict(database.url)["dbname"]


@pytest.fixture(scope="session")
def copy_tables(tmp_path_factory):
    _migrate(template := tmp_path_factory.mktemp("records"))

    def copy(folder):
        if isinstance(folder, Path) and not (folder / FILE_NAME).exists():
            folder.mkdir(mode=0o700, exist_ok=True)
            shutil.copy(template / FILE_NAME, folder)

    return copy


@pytest.fixture
def postgres_place(postgres_server):
    with postgres_server.database() as database:
        yield database


@pytest.fixture
def migrated_postgres(postgres_server, postgres_template):
    with postgres_server.database(postgres_template) as database:
        yield database


@pytest.fixture(params=["sqlite", "postgresql"])
def place(request, tmp_path):
    """A new place for the records and the search index. The test runs once on each database."""
    if request.param == "postgresql":
        needs_tables = {"records", "serve"} & {*request.fixturenames}
        return request.getfixturevalue("migrated_postgres" if needs_tables else "postgres_place")
    (tmp_path / "data").mkdir(exist_ok=True)
    return tmp_path / "data"


@pytest.fixture
def records(place, copy_tables):
    copy_tables(place)
    with closing(Records(place)) as opened:
        yield opened


@pytest.fixture
def index(place):
    with closing(SearchIndex(place, b"key")) as opened:
        yield opened


@pytest.fixture
def config_file(tmp_path, authority_folder):
    tls, file = tls_paths(authority_folder, "review", "review"), tmp_path / "review.toml"
    file.write_text(
        'nodes = ["127.0.0.1:1"]\nanalysts_file = "analysts.json"\npeople_file = "people.json"\ndata_dir = "data"\n'
        f'[listen]\nhttp = "{HOST}"\nmetrics = "127.0.0.1:7173"\n'
        f'[tls]\nca = "{tls.ca}"\ncert = "{tls.cert}"\nkey = "{tls.key}"\n',
        encoding="utf-8",
    )
    return file


class Served(httpx.BaseTransport):
    """The application, called in this process."""

    def __init__(self, config_file):
        self.now_ns, self.registry = 1_800_000_000 * 10**9, CollectorRegistry()
        self.parts = AppState(load_config(config_file), self.registry, lambda: self.now_ns)
        self._application = httpx.ASGITransport(application(self.parts, follows=False))

    def handle_request(self, request):
        async def answer():
            asked = httpx.Request(request.method, request.url, headers=request.headers, content=request.read())
            response = await self._application.handle_async_request(asked)
            return httpx.Response(
                response.status_code, headers=response.headers, content=b"".join([one async for one in response.stream])
            )

        return asyncio.run(answer())

    def client(self, url=f"http://{HOST}"):
        return Client(httpx.Client(transport=self, base_url=url))


def database_table(place):
    """Return the part of the configuration that selects a PostgreSQL database, or nothing for a folder."""
    return f'[database]\nurl = "{place.url}"\n' if isinstance(place, Postgres) else ""


@pytest.fixture
def database_settings():
    """Override this with `database_table(place)` to serve the console on both databases."""
    return ""


@pytest.fixture
def serve(config_file, database_settings, tmp_path, copy_tables):
    """With these lines before and after the usual configuration."""
    made = []

    def start(before="", after=""):
        file = config_file.with_name("changed.toml")
        file.write_text(before + config_file.read_text(encoding="utf-8") + after + database_settings, encoding="utf-8")
        if not database_settings:
            copy_tables(tmp_path / "data")
        made.append(Served(file))
        return made[-1]

    yield start
    for one in made:
        one.parts.close()


@pytest.fixture
def served(serve):
    return serve()


@pytest.fixture
def no_ledger(monkeypatch):
    """Every call fails at once, and opens no connection."""

    def channel(*_):
        raise NotAppliedError("no leader")

    monkeypatch.setattr(Caller, "channel", channel)


@pytest.fixture
def deaf_address():
    """Of a port that is ours, and takes no connection."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{taken.getsockname()[1]}"


@pytest.fixture
def invite(authority_folder, no_ledger, monkeypatch):
    """`invite(served, name, role)`. Their passwords are stretched at the least cost."""
    monkeypatch.setattr(factors, "RFC_9106_LOW_MEMORY", CHEAPEST)
    return lambda served, *who, **how: Invited(served, authority_folder, *who, **how)


@pytest.fixture
def hub_ledger(tmp_path, monkeypatch):
    """A leader with partners, which each user's pages and jobs call under that user's name."""
    from tests.service.products.rails.hub_caller import hub_caller

    (tmp_path / "node").mkdir()
    with hub_caller(tmp_path / "node") as caller:
        monkeypatch.setattr(Roster, "caller_of", lambda _, one, key: caller.as_user(f"{one.person.role}/{one.name}"))
        yield caller


@pytest.fixture
def office(served, invite, tmp_path, monkeypatch):
    from tests.console.office import Office  # imports the node, which most tests of the console do not need

    (tmp_path / "node").mkdir()
    made = Office(served, invite, tmp_path / "node", monkeypatch)
    yield made
    made.close()
