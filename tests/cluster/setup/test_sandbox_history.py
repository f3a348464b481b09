from __future__ import annotations

import httpx
import pytest

from cluster.setup import sandbox
from kibubu_shared.admin.layout import Layout


@pytest.mark.cluster
@pytest.mark.usefixtures("operator")
def test_the_accounts_of_gsmas_examples_have_statements_and_a_bill(cluster: Layout) -> None:
    url = f"http://{cluster.api_edge_address}/simulator/v1.2/passthrough/mm/accounts"
    with httpx.Client(base_url=url, auth=(sandbox.KEY_ID, sandbox.SECRET), timeout=60, trust_env=False) as http:
        for account in ("walletid/1", "accountid/2000", "accountid/2999"):
            assert len(http.get(f"/{account}/transactions?offset=0&limit=20").json()) == 20
        assert [bill["billReference"] for bill in http.get("/accountid/1/bills").json()] == [sandbox.EXAMPLE_BILL]
