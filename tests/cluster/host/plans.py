"""A plan with every service, whose hosts are loopback addresses and folders."""

from __future__ import annotations

from pathlib import Path

from click.testing import CliRunner

from cluster.cli import main

PLAN = """cluster_id = "kibubu-ug"
currency = "UGX"
service_code = "*165#"
staff = ["amina", "baraka"]
[hosts.a]
address = "127.0.7.1"
services = ["node", "fraud", "edge", "sms", "api", "review", "smpp", "connectors"]
[hosts.b]
address = "127.0.7.2"
services = ["node"]
[hosts.c]
address = "127.0.7.3"
services = ["node"]
[hosts.front]
address = "127.0.7.4"
services = ["edge"]
[settings]
edge.gateways.hubtel.secret_file = "gateway.secret"
sms.gateway = {kind = "africastalking", username = "kibubu", api_key_file = "gateway.secret"}
smpp = {edge.url = "http://127.0.7.1:7151/ussd/smpp", centre = {address = "127.0.7.9:2775", system_id = "kibubu"}}
connectors.partners.at = {kind = "africastalking", url = "https://a.test", username = "k", api_key_file = "at.secret"}
"""


def run(*arguments: object, fails: bool = False) -> str:
    unset = {"KIBUBU_CLUSTER": None, "KIBUBU_HOME": None}
    result = CliRunner().invoke(main, [str(one) for one in arguments], env=unset, catch_exceptions=False)
    assert (result.exit_code != 0) == fails, result.output
    return result.output


def written(folder: Path, text: str = PLAN) -> Path:
    folder.mkdir(exist_ok=True)
    (folder / "gateway.secret").write_text("s" * 40)
    (folder / "at.secret").write_text("a" * 40)
    (folder / "plan.toml").write_text(text)
    return folder / "plan.toml"


def made(folder: Path, text: str = PLAN) -> Path:
    run("host", "make", plan := written(folder, text), "--new")
    return plan


def install(plan: Path, host: str, root: Path, *options: str, fails: bool = False) -> str:
    return run("host", "install", plan.parent / "bundles" / f"{host}.tar", "--root", root, *options, fails=fails)


def state_of(folder: Path) -> dict[Path, tuple[int, bytes]]:
    return {path: (path.stat().st_ino, path.read_bytes()) for path in folder.rglob("*") if path.is_file()}
