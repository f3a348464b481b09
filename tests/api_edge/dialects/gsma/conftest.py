from __future__ import annotations

import pytest

pytest.register_assert_rewrite("tests.api_edge.dialects.gsma.caller")

from tests.api_edge.dialects.gsma.caller import Caller  # noqa: E402
from tests.api_edge.running import Api  # noqa: E402


@pytest.fixture
def gsma(api: Api) -> Caller:
    return Caller(api)
