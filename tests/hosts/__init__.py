import pytest

pytest.register_assert_rewrite("tests.hosts.years", "tests.hosts.upgrading")
