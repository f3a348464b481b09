from contextlib import ExitStack, closing

import pytest

from console.index.search_index import SearchIndex


@pytest.fixture(scope="module", params=["sqlite", "postgresql"])
def shared_index(request, tmp_path_factory):
    with ExitStack() as opened:
        if request.param == "sqlite":
            place = tmp_path_factory.mktemp("index")
        else:
            place = opened.enter_context(request.getfixturevalue("postgres_server").database())
        yield opened.enter_context(closing(SearchIndex(place, b"key")))


@pytest.fixture
def db(shared_index):
    """A transaction on an empty index, which is rolled back afterwards."""
    with shared_index.writing() as connection, connection.begin_nested() as savepoint:
        if connection.dialect.name == "postgresql":  # a test may wait for the compiler
            connection.exec_driver_sql("SET LOCAL idle_in_transaction_session_timeout = 0")
        yield connection
        savepoint.rollback()
