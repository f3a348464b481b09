"""The outbox's configuration: each mistake names its key, each gateway can be chosen."""

from __future__ import annotations

import os
import subprocess
import sys
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from cluster.setup.config_files import prepare
from kibubu_client.country_clock import Clock
from kibubu_shared.admin.layout import Layout
from kibubu_shared.process.config import ConfigError
from ussd_edge.sms.config import load_config
from ussd_edge.sms.gateways.africastalking import AfricasTalkingSms
from ussd_edge.sms.gateways.file_sink import FileSink
from ussd_edge.sms.gateways.smpp import SmppPool
from ussd_edge.sms.limits import BINDS_MAX, SENDERS_MAX, SHARDS_MAX, TEXTS_PER_SECOND_MAX, WINDOW_MAX

GOOD = """nodes = ["127.0.0.1:1"]
book_file = "outbox.sqlite"
brand = "PESA"
default_language = "sw"
utc_offset_minutes = 60
[listen]
metrics = "127.0.0.1:2"
[tls]
ca = "ca"
cert = "cert"
key = "key"
[gateway]
"""
FILE = 'kind = "file"\nfile = "texts.jsonl"\n'
HTTP = 'kind = "africastalking"\nusername = "kibubu"\napi_key_file = "secret"\nsender = "KIBUBU"\n'
SMPP = 'kind = "smpp"\naddress = "10.0.0.1:2775"\nsystem_id = "k"\npassword_file = "secret"\nsender = "KIBUBU"\n'


def written(folder: Path, text: str) -> Path:
    secret = folder / "secret"
    if not secret.exists():
        secret.write_text("s3cret\n", encoding="utf-8")
        secret.chmod(0o600)
    path = folder / "sms.toml"
    path.write_text(text, encoding="utf-8")
    return path


@pytest.mark.parametrize(("gateway", "kind"), [(FILE, FileSink), (HTTP, AfricasTalkingSms), (SMPP, SmppPool)])
async def test_each_gateway(tmp_path: Path, gateway: str, kind: type) -> None:
    config = load_config(written(tmp_path, GOOD + gateway))
    assert config.settings.style.brand == "PESA"
    assert config.settings.style.clock == Clock(60)
    assert not config.settings.from_beginning
    assert config.book_file == tmp_path / "outbox.sqlite"
    made = config.make_gateway(print)
    assert isinstance(made, kind)
    await made.close()


def test_the_most_shards_and_the_highest_limit(tmp_path: Path) -> None:
    most = f"standby = true\nshards = {SHARDS_MAX}\ntexts_per_second_max = {TEXTS_PER_SECOND_MAX}\n"
    config = load_config(written(tmp_path, most + GOOD + FILE))
    assert (config.shards, config.settings.texts_per_second_max) == (SHARDS_MAX, TEXTS_PER_SECOND_MAX)


@pytest.mark.parametrize(
    ("text", "key"),
    [
        ("x", "sms.toml"),
        (GOOD.replace('nodes = ["127.0.0.1:1"]', "nodes = []") + FILE, "nodes"),
        (GOOD.replace('"sw"', '"xx"') + FILE, "default_language"),
        (GOOD.replace("= 60", "= 9000") + FILE, "utc_offset_minutes"),
        (GOOD.replace("= 60", "= true") + FILE, "utc_offset_minutes"),
        ('start = "soon"\n' + GOOD + FILE, "start"),
        ('start = "2026-13-01"\n' + GOOD + FILE, "start"),
        *((f'customer_care = "{bad}"\n' + GOOD + FILE, "customer_care") for bad in ("ask us", "12", "1" * 14)),
        ('grammar = "latin"\n' + GOOD + FILE, "grammar"),
        ("age_s_max = 1\n" + GOOD + FILE, "age_s_max"),
        ("shards = 2\n" + GOOD + FILE, "shards: more than one needs standby"),
        (f"standby = true\nshards = {SHARDS_MAX + 1}\n" + GOOD + FILE, "shards"),
        (f"texts_per_second_max = {TEXTS_PER_SECOND_MAX + 1}\n" + GOOD + FILE, "texts_per_second_max"),
        ("senders = 0\n" + GOOD + FILE, "senders"),
        (GOOD + SMPP + f"window = {WINDOW_MAX + 1}\n", "gateway.window"),
        (GOOD + SMPP + "binds = 0\n", "gateway.binds"),
        (GOOD.replace('"127.0.0.1:2"', '"here"') + FILE, "listen.metrics"),
        (GOOD + 'kind = "pigeon"\n', "gateway.kind"),
        (GOOD, "gateway.kind"),
        (GOOD + 'kind = "file"\n', "gateway.file"),
        (GOOD + HTTP.replace("username", "user"), "gateway.username"),
        (GOOD + HTTP.replace("api_key_file", "key_file"), "gateway.api_key_file"),
        (GOOD + HTTP.replace('"secret"', '"nowhere"'), "gateway.api_key_file"),
        (GOOD + SMPP.replace(":2775", ""), "gateway.address"),
        (GOOD + SMPP.replace("system_id", "id"), "gateway.system_id"),
        (GOOD + SMPP.replace("password_file", "password"), "gateway.password_file"),
    ],
)
def test_a_mistake_names_its_key(tmp_path: Path, text: str, key: str) -> None:
    with pytest.raises(ConfigError, match=key):
        load_config(written(tmp_path, text))


@pytest.mark.parametrize("line", ['start = "2026-12-19T14:05"', "start = 2026-12-19T14:05:00", 'start = "now"'])
def test_an_outbox_may_begin_at_a_local_time(tmp_path: Path, line: str) -> None:
    path = written(tmp_path, f"{line}\n" + GOOD + FILE)
    at = datetime(2026, 12, 19, 14, 5, tzinfo=timezone(timedelta(hours=1)))
    wanted_ns = 0 if "now" in line else int(at.timestamp()) * 10**9
    assert load_config(path).settings.from_ns == wanted_ns
    asked = load_config(path, start="2026-12-19T13:05+00:00").settings  # as --from has it
    assert (asked.from_ns, asked.from_beginning) == (int(at.timestamp()) * 10**9, False)


@pytest.mark.parametrize(
    ("text", "key", "most"),
    [("senders = @\n" + GOOD + FILE, "senders", SENDERS_MAX), (GOOD + SMPP + "binds = @", "gateway.binds", BINDS_MAX)],
)
def test_the_most_is_taken_and_one_more_refused(tmp_path: Path, text: str, key: str, most: int) -> None:
    load_config(written(tmp_path, text.replace("@", str(most))))
    with pytest.raises(ConfigError, match=key):
        load_config(written(tmp_path, text.replace("@", str(most + 1))))


@pytest.mark.parametrize(("lines", "senders"), [("", 10), ("binds = 3\nwindow = 2", 6), (f"window = {WINDOW_MAX}", 32)])
def test_no_more_texts_are_on_their_way_than_the_windows_hold(tmp_path: Path, lines: str, senders: int) -> None:
    assert load_config(written(tmp_path, GOOD + SMPP + lines)).settings.senders == senders


def test_without_customer_care_it_starts_and_warns(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    prepare(layout := Layout(home=tmp_path, port_base=23_000))
    as_up_writes_it = load_config(layout.config_file("sms")).settings.style
    assert (as_up_writes_it.customer_care, as_up_writes_it.clock, as_up_writes_it.grammar) == ("234", None, "short")
    chosen = load_config(written(tmp_path, 'customer_care = "+2348001234567"\ngrammar = "mpesa"\n' + GOOD + FILE))
    assert (chosen.settings.style.customer_care, chosen.settings.style.grammar) == ("+2348001234567", "mpesa")
    assert not caplog.records
    assert not as_up_writes_it.masks_payer_numbers
    assert load_config(
        written(tmp_path, "mask_payer_numbers = true\n" + GOOD + FILE)
    ).settings.style.masks_payer_numbers
    assert load_config(written(tmp_path, GOOD + FILE)).settings.style.customer_care == ""
    assert "customer_care is not set" in caplog.text


def test_a_secret_that_others_can_read_is_refused(tmp_path: Path) -> None:
    path = written(tmp_path, GOOD + HTTP)
    (tmp_path / "secret").chmod(0o644)
    with pytest.raises(ConfigError, match="inaccessible to other users"):
        load_config(path)


def test_the_process_says_in_one_line_what_is_wrong(tmp_path: Path) -> None:
    path = written(tmp_path, GOOD + 'kind = "pigeon"\n')
    done = subprocess.run(
        [sys.executable, "-m", "ussd_edge.sms", "--config", str(path)], capture_output=True, text=True, check=False,
        timeout=60, env={**os.environ, "PYTHONPATH": os.pathsep.join([".", "proto/gen"])},
    )  # fmt: skip
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr == f"kibubu sms: {path}: gateway.kind: must be one of file, africastalking, smpp, is 'pigeon'\n"
