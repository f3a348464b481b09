import pytest

from tests.service.products.fraud_reports.hotline import Hotline


@pytest.fixture
async def bank(tmp_path):
    yield (bank := Hotline(tmp_path))
    bank.node.assert_balanced()
    bank.close()
