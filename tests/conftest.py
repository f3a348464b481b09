"""Settings and fixtures of all tests. `pytest --hypothesis-profile=thorough` makes the random ones look much longer."""

import functools
import gc
import os

import httpx
import pytest
from hypothesis import HealthCheck, settings

import node.installed  # noqa: F401 (tests of the lower layers use the products' payment kinds and settings)
from kibubu_client.operator import DEFAULT_OPERATOR, current_operator, operator_of, use_operator
from tests import lanes
from tests.fork_server import forking

_UNHURRIED = [HealthCheck.too_slow, HealthCheck.function_scoped_fixture]
settings.register_profile(
    "default", max_examples=150, derandomize=True, deadline=None, suppress_health_check=_UNHURRIED
)
settings.register_profile(
    "thorough", max_examples=5_000, derandomize=False, deadline=None, suppress_health_check=_UNHURRIED
)
settings.load_profile("default")
gc.set_threshold(50_000)
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")  # its threads spin for a while after each start of a process
os.environ.pop("KIBUBU_CLUSTER", None)  # on a workstation it names the real cluster, which no test may reach


@pytest.fixture(autouse=True, scope="session")
def _forked_services():
    with forking():
        yield


@pytest.fixture(autouse=True, scope="session")
def _authorities_read_once():
    """Each client of httpx would read all certificate authorities, even for plain HTTP. Only tests use httpx."""
    usual = functools.cache(httpx.create_ssl_context)

    def context(verify, cert, trust_env):
        return usual() if verify is True and not cert else httpx.create_ssl_context(verify, cert, trust_env)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("httpx._transports.default.create_ssl_context", context)
        yield


@pytest.fixture(autouse=True)
def as_operator():
    """Return a function that sets the `[operator]` table until the test ends: `as_operator(country="SN")`."""
    before = current_operator()
    yield lambda **table: use_operator(operator_of(**table))
    use_operator(before)


@pytest.fixture(autouse=True, scope="module")
def _default_operator():
    """Undo the `[operator]` table of any configuration file that a module's fixtures loaded."""
    yield
    use_operator(DEFAULT_OPERATOR)


def pytest_addoption(parser):
    parser.addoption("--lane", choices=lanes.SMALL_LANES, help="import only the test files that use this marker")


def pytest_ignore_collect(collection_path, config):
    lane = config.getoption("lane")
    return True if lane and collection_path.match("test_*.py") and not lanes.may_have(lane, collection_path) else None


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(items):
    lanes.mark(items)
    yield
    lanes.sort(items)


def pytest_xdist_make_scheduler(config, log):
    return lanes.GroupScheduling(config, log) if config.getvalue("dist") == "loadfile" else None


def pytest_collection_finish():
    gc.freeze()  # the collected tests live to the end
