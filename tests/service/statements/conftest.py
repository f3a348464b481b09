from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from node.warm_up import warm_up
from tests.service.town import Town


@pytest.fixture(scope="package")
def town(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Town]:
    warm_up()
    made = Town(tmp_path_factory.mktemp("town"), Path(__file__).parents[1] / "every_kind" / "prices.toml")
    yield made
    made.node.store.close()
