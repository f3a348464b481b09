"""An edge with several worker processes and a real Redis behaves like one edge."""

from __future__ import annotations

import asyncio
import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from multiprocessing import Pipe

import httpx
import psutil
import pytest
from prometheus_client import CollectorRegistry

from kibubu_shared.process.config import ConfigError
from tests.ussd_edge.edge import PIN
from tests.ussd_edge.redis_servers import running
from tests.ussd_edge.test_config import write
from tests.ussd_edge.test_gateway_config import edge_file
from tests.ussd_edge.wires import Arkesel
from ussd_edge.config import load_config
from ussd_edge.workers import Workers

GATEWAY = "workers = 2\ngateways.arkesel.open = true\n"


def test_several_workers_without_redis_are_refused(tmp_path):
    with pytest.raises(ConfigError, match=r"workers: several processes need sessions\.redis_url"):
        load_config(write(tmp_path, edge_file(GATEWAY)))


def test_scrapes_at_the_same_time_take_turns_on_a_workers_link():
    workers, (own, theirs), both_started = Workers(CollectorRegistry()), Pipe(), threading.Barrier(2)
    workers._started.append((None, own))

    def scrape():
        both_started.wait()
        return list(workers.collect())

    with own, theirs, ThreadPoolExecutor(2) as scrapers:
        scrapes = [scrapers.submit(scrape) for _ in range(2)]
        for _ in scrapes:
            theirs.recv_bytes()
            assert not theirs.poll(0.1)  # a second request would let the two threads read each other's answers
            theirs.send_bytes(b"[]")
        assert [one.result() for one in scrapes] == [[], []]


def ports_of(process):
    return {one.laddr.port for one in process.net_connections() if one.status == psutil.CONN_LISTEN}


@pytest.mark.parametrize("killed", ["first", "further"])
async def test_workers_share_sessions_and_metrics_and_end_together(node, tmp_path, killed):
    with running(tmp_path) as redis:
        file = write(tmp_path, edge_file(f'sessions.redis_url = "{redis.url}"\n{GATEWAY}', node.address))
        edge = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "ussd_edge", "--config", file, stderr=asyncio.subprocess.PIPE
        )
        try:
            port = int(
                re.findall(
                    rb"127.0.0.1:(\d+)", await edge.stderr.readuntil(b"serves on") + await edge.stderr.readline()
                )[-1]
            )
            first = psutil.Process(edge.pid)
            (further,) = first.children()
            while port not in ports_of(further):
                await asyncio.sleep(0.05)
            limits = httpx.Limits(max_keepalive_connections=0)  # so each step may reach either worker
            async with httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}", limits=limits, timeout=60) as client:
                for number in range(6):
                    phone = Arkesel(f"25471200010{number}", f"s{number}")
                    assert (await phone.journey(client, "1", "0712000002", "500", PIN)).text.startswith("Sent")
                (metrics_port,) = ports_of(first) - {port}
                page = (await client.get(f"http://127.0.0.1:{metrics_port}/metrics")).text
            assert 'kibubu_ussd_steps_total{gateway="arkesel",outcome="continue"} 24.0' in page
            assert 'kibubu_ussd_step_seconds_count{gateway="arkesel"} 30.0' in page
            assert len(node.paid) == 6
            (first if killed == "first" else further).kill()
            await edge.stderr.read()  # it ends only when both processes have closed it
            assert await edge.wait() == (-9 if killed == "first" else 1)
        finally:
            if edge.returncode is None:
                edge.terminate()
                await edge.communicate()
