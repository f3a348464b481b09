"""The adapter's settings, and the program that registers numbers with a switch."""

from __future__ import annotations

import io
import json
import logging
from pathlib import Path
from typing import Any

import pytest
import tomli_w

from connectors import register
from connectors.config import load_config
from connectors.fspiop.messages import Code, Error, PartyId, Registered, RegistrationResult
from connectors.provider_http import Answer, ProviderHttp, Request
from connectors.simulator.wallets import KIBUBU, SWITCH
from kibubu_shared.process.config import ConfigError
from tests.connectors.fspiop.keys import key_files
from tests.connectors.fspiop.rig import Scheme
from tests.connectors.fspiop.test_receiving import ID

PARTNER = {
    "kind": "fspiop", "url": "http://127.0.0.1:1", "fsp_id": "ours", "partner_fsp_id": "switch",
    "signing_key_file": "kibubu.key", "public_key_files": {"switch": "switch.pem"},
    "inbound": {"listen": "127.0.0.1:0"},
}  # fmt: skip


def config_file(folder: Path, **changes: Any) -> Path:
    for name, bits in (("kibubu", 2_048), ("switch", 2_048), ("short", 1_024)):
        key_files(folder, name, bits)
    content = {
        "nodes": ["127.0.0.1:1"], "listen": {"metrics": "127.0.0.1:0"},
        "tls": dict.fromkeys(("ca", "cert", "key"), "x"), "partners": {"hub": PARTNER | changes},
    }  # fmt: skip
    (folder / "connector.toml").write_text(tomli_w.dumps(content), encoding="utf-8")
    return folder / "connector.toml"


@pytest.mark.parametrize(
    ("changes", "shown"),
    [
        ({"inbound": {}}, "inbound.listen: missing"),
        ({"inbound": {"listen": "0.0.0.0:7144"}}, "inbound: needs listen, cert, key, client_ca and client_names"),
        ({"url": "http://switch.example"}, "url: must be an https URL"),
        ({"other_connectors": ["http://second.example"]}, r"other_connectors\[0\]: must be an https URL"),
        ({"verify_signatures": False, "url": "https://switch.example"}, "verify_signatures: must be true"),
        ({"verify_signatures": False, "inbound": {"listen": "0.0.0.0:7144"}}, "verify_signatures: must be true"),
        ({"fsp_id": "a b"}, "fsp_id: must be 1 to 32"),
        ({"fsp_id": "switch"}, "not your own FSP ID"),
        ({"partner_fsp_id": "other"}, "must have the key of other"),
        ({"signing_key_file": "short.key"}, "signing_key_file: .* at least 2048 bits"),
        ({"signing_key_file": "switch.pem"}, "signing_key_file: "),
        ({"public_key_files": {"switch": "short.pem"}}, "public_key_files.switch: .* at least 2048 bits"),
        ({"public_key_files": {"switch": "switch.key"}}, "public_key_files.switch: .* RSA public key"),
        ({"public_key_files": {"switch": "missing.pem"}}, "public_key_files.switch: .* No such file"),
    ],
)
def test_an_unsafe_or_incomplete_setting_is_refused(tmp_path: Path, changes: dict[str, Any], shown: str) -> None:
    with pytest.raises(ConfigError, match=shown):
        load_config(config_file(tmp_path, **changes))


def test_numbers_are_registered_in_batches_and_only_if_all_are_valid(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    sent, statuses = list[Request](), iter((202, 202, 503))

    async def call(http: ProviderHttp, request: Request) -> Answer:
        sent.append(request)
        return Answer(next(statuses), b"")

    def run(lines: list[str]) -> int:
        monkeypatch.setattr("sys.stdin", io.StringIO("\n".join(lines)))
        return register.main(["--config", str(config_file(tmp_path)), "hub", "KES"])

    monkeypatch.setattr(ProviderHttp, "call", call)
    numbers = [f"0712{number:06d}" for number in range(register.NUMBERS_MAX + 1)]
    with pytest.raises(SystemExit):
        run([*numbers, "12"])
    assert "line 402: must be a mobile number" in capsys.readouterr().err
    assert run([*numbers, "", "+254712000000"]) == 0
    first, second = (json.loads(one.body)["partyList"] for one in sent)
    assert len(first) == register.NUMBERS_MAX
    assert second == [{"partyIdType": "MSISDN", "partyIdentifier": "254712000400", "fspId": "ours"}]
    assert run(numbers) == 1


async def test_the_connector_logs_the_switchs_results(scheme: Scheme, caplog: pytest.LogCaptureFixture) -> None:
    party, error = PartyId("MSISDN", "254712000001"), Error.of(Code.INVALID, "Taken")
    for result in (RegistrationResult((Registered(party), Registered(party, error.error_information))), error):
        await scheme.wallets.links[SWITCH].call_back(f"/participants/{ID}", KIBUBU, result)
    assert [one.getMessage() for one in caplog.records if one.levelno == logging.WARNING] == [
        f"switch: the request {ID} registered {count} numbers; errors: ['3100 Taken']" for count in (1, 0)
    ]
