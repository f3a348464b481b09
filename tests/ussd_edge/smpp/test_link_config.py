"""Separate binds, TLS, the alphabet and the sender's TON and NPI, from the configuration file to the socket."""

from __future__ import annotations

import asyncio
import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.process.config import ConfigError
from tests.ussd_edge.message_centre import DELIVER, HEADER, RESPONSE, SUBMIT
from tests.ussd_edge.smpp.by_hand import by_hand, deliver_sm
from tests.ussd_edge.smpp.test_deliver_sm import STEP
from tests.ussd_edge.sms.gateways.sample import SMS
from ussd_edge.smpp.config import load_config
from ussd_edge.smpp.connection import DeliverSm
from ussd_edge.smpp.link import NotBoundError, SmppLink
from ussd_edge.smpp.ussd import LinkSettings, UssdReply, submitted
from ussd_edge.sms import config as outbox_config
from ussd_edge.sms.gateways.smpp import parts_of

RECEIVER, TRANSMITTER = 1, 2


def bridge_settings(folder: Path, port: int, lines: str) -> LinkSettings:
    (folder / "smpp.toml").write_text(
        '[listen]\nmetrics = "127.0.0.1:1"\n[edge]\nurl = "http://127.0.0.1:2/"\n'
        f'[centre]\naddress = "127.0.0.1:{port}"\nsystem_id = "kibubu"\n{lines}'
    )
    return load_config(folder / "smpp.toml").link


async def test_separate_binds_send_on_one_connection_and_receive_on_the_other(tmp_path: Path) -> None:
    received: list[DeliverSm] = []
    async with by_hand() as centre, asyncio.timeout(30):
        settings = bridge_settings(tmp_path, centre.port, 'bind = "separate"\nsource_ton = 0\nsource_npi = 1')
        link = SmppLink(settings, received.append)
        submitting = asyncio.create_task(link.submit(**submitted(UssdReply(STEP, "Done", ends=True), settings)))
        transmitter, receiver = await centre.bound(TRANSMITTER), await centre.bound(RECEIVER)
        size, command, _, sequence = HEADER.unpack(await transmitter.reader.readexactly(HEADER.size))
        assert (command, (await transmitter.reader.readexactly(size - HEADER.size))[:11]) == (
            SUBMIT,
            b"USSD\0\0\x01384\0",
        )
        transmitter.write(SUBMIT | RESPONSE, sequence, b"1\0")
        assert (await submitting).message_id == "1"
        receiver.write(DELIVER, 5, deliver_sm(b"hi", optional=b"\0\x0f\0\1\4"))
        assert (await receiver.read(DELIVER | RESPONSE), received[0].message) == (5, b"hi")

        receiver.writer.close()
        assert await transmitter.reader.read() == b""
        transmitter = await centre.bound(TRANSMITTER)
        await centre.bound(RECEIVER, status=0x0D)
        assert (await transmitter.reader.read(), link.is_bound) == (b"", False)
        await link.close()


@pytest.mark.parametrize("is_trusted", [True, False])
async def test_tls_binds_only_to_a_trusted_centre(tmp_path: Path, is_trusted: bool) -> None:
    ensure_certificates(tmp_path, [("node", "centre")])
    paths, server = tls_paths(tmp_path, "node", "centre"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(paths.cert, paths.key)
    async with by_hand(server) as centre, asyncio.timeout(30):
        lines = "tls = true\n" + f'tls_ca_file = "{paths.ca}"' * is_trusted
        link = SmppLink(bridge_settings(tmp_path, centre.port, lines), lambda pdu: None)
        binding = asyncio.create_task(link.bound())
        if is_trusted:
            line = await centre.bound()
            assert (await binding).is_open
            line.writer.close()
        else:
            with pytest.raises(NotBoundError):
                await binding
            assert centre.lines == []
        await link.close()


@pytest.mark.parametrize(
    ("lines", "complaint"),
    [
        ('alphabet = "utf8"', "centre.alphabet: must be one of gsm, ascii, latin1"),
        ("source_ton = 7", "centre.source_ton: must be 0 to 6"),
        ('service_type = "TOOLONG"', "centre.service_type: must be up to 5 ASCII characters"),
        ('tls_ca_file = "smpp.toml"', "centre.tls_ca_file: needs tls = true"),
        ('tls = true\ntls_ca_file = "smpp.toml"', "centre.tls_ca_file: must be a readable file of PEM"),
    ],
)
def test_wrong_settings_are_named(tmp_path: Path, lines: str, complaint: str) -> None:
    with pytest.raises(ConfigError, match=complaint):
        bridge_settings(tmp_path, 2775, lines)


async def test_outbox_uses_the_same_settings(tmp_path: Path) -> None:
    (tmp_path / "secret").touch(0o600)
    (tmp_path / "secret").write_text("secret")
    async with by_hand() as centre, asyncio.timeout(30):
        (tmp_path / "sms.toml").write_text(
            'nodes = ["127.0.0.1:1"]\nbook_file = "book"\n[listen]\nmetrics = "127.0.0.1:1"\n'
            '[tls]\nca = "ca"\ncert = "cert"\nkey = "key"\n'
            f'[gateway]\nkind = "smpp"\naddress = "127.0.0.1:{centre.port}"\nsystem_id = "kibubu"\nsender = "234"\n'
            'password_file = "secret"\nbind = "separate"\nalphabet = "latin1"\nsource_ton = 1\nsource_npi = 1'
        )
        gateway = outbox_config.load_config(tmp_path / "sms.toml").make_gateway(lambda state: None)
        sending = asyncio.create_task(gateway.send(replace(SMS, text="René_")))
        transmitter, receiver = await centre.bound(TRANSMITTER), await centre.bound(RECEIVER)
        size, _, _, sequence = HEADER.unpack(await transmitter.reader.readexactly(HEADER.size))
        body = await transmitter.reader.readexactly(size - HEADER.size)
        assert (body[:7], body[-8:]) == (b"\0\1\x01234\0", b"\0\0\5Ren\xe9_")
        transmitter.write(SUBMIT | RESPONSE, sequence, b"1\0")
        await sending
        transmitter.writer.close()
        receiver.writer.close()
        await gateway.close()


def test_sms_is_split_by_its_size_in_gsm_whatever_the_alphabet() -> None:
    parts, coding = parts_of(replace(SMS, text="[" * 81), "ascii")
    assert ([part[6:] for part in parts], coding) == ([b"[" * 76, b"[" * 5], 0)
    assert parts_of(replace(SMS, text="é"), "ascii") == ([b"\0\xe9"], 8)
