"""The snippets of docs/integrate/README.md, with nothing changed but the ports."""

from __future__ import annotations

import re
import time
from pathlib import Path

import httpx
import pytest

from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import PROJECT_ROOT, Layout
from tests.cluster.first_steps import output_of, pasted, prepare

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(300)]


def test_from_nothing_to_a_verified_callback(cluster: Layout, operator: Caller, tmp_path: Path) -> None:
    page = (PROJECT_ROOT / "docs" / "integrate" / "README.md").read_text(encoding="utf-8")
    page = re.sub(r":71(\d\d)", lambda port: f":{cluster.port_base + int(port[1])}", page)
    _make_up, listen, curl, program = re.findall(r"```(?:sh|python)\n(.*?)```", page, re.DOTALL)
    prepare(cluster, tmp_path)
    with pasted(listen, cluster, tmp_path) as listener:
        url = listener.stdout.readline().split()[-1]
        forged = {"webhook-id": "1", "webhook-timestamp": str(int(time.time())), "webhook-signature": "v1,AAAA"}
        assert httpx.post(url, headers=forged, timeout=60).status_code == 401
        with pasted(curl, cluster, tmp_path) as asking:
            assert '"ResponseCode":"0"' in output_of(asking)
        assert re.search(r'signature verified.*\n.*"ResultCode":0,.*MpesaReceiptNumber', output_of(listener))
    (tmp_path / "first.py").write_text(program, encoding="utf-8")
    with pasted(".venv/bin/python first.py", cluster, tmp_path) as python:
        assert re.fullmatch(r"verified: order-2 SUCCESSFUL \w{10}\n", output_of(python))
