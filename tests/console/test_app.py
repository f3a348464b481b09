"""The analysts' page without a browser: who gets in, whose forms count, what is refused."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
from fraud.review_page.analysts import (
    folder_of,
    new_token,
    own_key,
    remove_analyst,
)
from fraud.review_page.app import ReviewApp
from fraud.review_page.config import PageConfig
from fraud.review_page.guards import BODY_BYTES_MAX, FIELDS_MAX, RESPONSE_HEADERS
from fraud.review_page.logins import COOKIE
from prometheus_client import CollectorRegistry
from tests.fraud.review_page.conftest import HOST

from cluster.setup.certificates import make_analyst
from kibubu_client import KibubuError

URL = f"http://{HOST}"
SELF = {"origin": URL}


@pytest.fixture
async def browser(config: PageConfig) -> AsyncIterator[httpx.AsyncClient]:
    app = ReviewApp(config, CollectorRegistry())
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app=app), base_url=URL) as client:
        yield client


async def log_in(browser: httpx.AsyncClient, token: str) -> httpx.Response:
    return await browser.post("/login", data={"token": token}, headers=SELF)


async def test_a_token_opens_and_its_removal_closes(browser: httpx.AsyncClient, config: PageConfig) -> None:
    token = new_token(config.analysts_file, "amina")
    inside = await browser.get("/")
    assert (inside.status_code, inside.headers["location"]) == (303, "/login")
    answer = await log_in(browser, token)
    assert (answer.status_code, answer.headers["location"]) == (303, "/")
    cookie = answer.headers["set-cookie"]
    assert all(word in cookie for word in ("HttpOnly", "SameSite=strict", "Path=/"))
    assert "Secure" not in cookie  # plain HTTP on loopback
    assert token not in cookie
    assert "location" not in (await browser.get("/elsewhere")).headers  # logged in: 404 and no way to the login
    remove_analyst(config.analysts_file, "amina")
    assert (await browser.get("/elsewhere")).headers["location"] == "/login"


async def test_a_replaced_token_ends_its_logins_and_no_other(browser: httpx.AsyncClient, config: PageConfig) -> None:
    answer = await log_in(browser, new_token(config.analysts_file, "amina"))
    assert answer.status_code == 303
    new_token(config.analysts_file, "baraka")
    assert "location" not in (await browser.get("/elsewhere")).headers
    new_token(config.analysts_file, "amina")
    assert (await browser.get("/elsewhere")).headers["location"] == "/login"


async def test_strangers_wrong_tokens_keep_nobody_out(browser: httpx.AsyncClient, config: PageConfig) -> None:
    token = new_token(config.analysts_file, "amina")
    assert {(await log_in(browser, "wrong")).status_code for _ in range(100)} == {401}
    assert (await log_in(browser, token)).status_code == 303


async def test_other_programs_cookies_log_nobody_out(browser: httpx.AsyncClient, config: PageConfig) -> None:
    """A browser sends the cookies of all ports of a host, another cluster's page among them."""
    own = (await log_in(browser, new_token(config.analysts_file, "amina"))).headers["set-cookie"].partition(";")[0]
    other = ReviewApp(replace(config, http_address=("127.0.0.1", 7271)), CollectorRegistry())
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app=other), base_url=URL) as client:
        others = (
            (await log_in(client, new_token(config.analysts_file, "baraka"))).headers["set-cookie"].partition(";")[0]
        )
    assert own.partition("=")[0] != others.partition("=")[0]
    browser.cookies.clear()
    for cookies in (own, f'grafana={{"a": 1}}; {others}; {own}'):
        assert "location" not in (await browser.get("/elsewhere", headers={"cookie": cookies})).headers


async def test_only_own_forms_count(browser: httpx.AsyncClient, config: PageConfig) -> None:
    await log_in(browser, new_token(config.analysts_file, "amina"))
    path, form = "/payments/" + "01" * 16, {"verdict": "release"}
    for headers in ({"origin": "http://evil.example"}, {"sec-fetch-site": "cross-site"}, {"origin": "null"}):
        answer = await browser.post(path, data=form, headers=headers)
        assert (answer.status_code, "of another site" in answer.text) == (403, True)
    for wrong in ({}, {"form_token": "guessed"}):
        answer = await browser.post(path, data=form | wrong, headers=SELF)
        assert (answer.status_code, "not of this login" in answer.text) == (403, True)
    assert (await browser.post("/logout", headers=SELF)).status_code == 403


async def test_another_name_for_this_server_is_refused(browser: httpx.AsyncClient) -> None:
    assert (await browser.get("/login", headers={"host": "evil.example"})).status_code == 421


async def test_headers_forbid_scripts_frames_and_caches(browser: httpx.AsyncClient) -> None:
    headers = (await browser.get("/login")).headers
    policy = headers["content-security-policy"]
    assert "default-src 'none'" in policy
    assert "frame-ancestors 'none'" in policy
    assert "script" not in policy
    assert headers["cache-control"] == "no-store"


@pytest.mark.parametrize(
    ("method", "path", "body", "status"),
    [
        ("PUT", "/", b"", 405),
        ("POST", "/login", b"x" * (BODY_BYTES_MAX + 1), 413),
        ("HEAD", "/login", b"", 405),
        ("POST", "/login", b"x" * BODY_BYTES_MAX, 401),
        ("POST", "/login", b"&".join([b"a=1"] * FIELDS_MAX), 401),
        ("POST", "/login", b"&".join([b"a=1"] * (FIELDS_MAX + 1)), 400),
        ("POST", "/login", b"\xff\xfe", 400),
        ("GET", "/payments/rubbish", b"", 303),
    ],
)
async def test_bad_requests(browser: httpx.AsyncClient, method: str, path: str, body: bytes, status: int) -> None:
    answer = await browser.request(method, path, content=body, headers=SELF)
    assert answer.status_code == status
    assert "Traceback" not in answer.text
    assert RESPONSE_HEADERS.items() <= dict(answer.headers).items()


async def test_behind_tls_the_cookie_is_secure(config: PageConfig) -> None:
    app = ReviewApp(replace(config, behind_tls=True), CollectorRegistry())
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app=app), base_url=URL) as client:
        assert "; Secure" in (await log_in(client, new_token(config.analysts_file, "amina"))).headers["set-cookie"]


async def test_what_fails_behind_the_page_is_shown_and_counted(
    config: PageConfig, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def no_leader(*_: object) -> None:
        raise KibubuError("No leader.")

    monkeypatch.setattr(ReviewApp, "_call", no_leader)
    registry = CollectorRegistry()
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(app=ReviewApp(config, registry)), base_url=URL
    ) as client:
        await log_in(client, new_token(config.analysts_file, "amina"))
        assert "No leader. Nothing is lost" in (await client.get("/")).text
        config.analysts_file.write_text("[", encoding="utf-8")
        assert "The file of analysts cannot be read" in (await client.get("/")).text
    for status in ("303", "503", "500"):
        assert registry.get_sample_value("kibubu_review_answers_total", {"status": status}) == 1


async def test_inside_bad_ids_and_verdicts_name_the_rule(browser: httpx.AsyncClient, config: PageConfig) -> None:
    await log_in(browser, new_token(config.analysts_file, "amina"))
    assert "No held payment has this id" in (await browser.get("/payments/rubbish")).text
    page = await browser.get("/nowhere")
    form_token = re.search(r'name="form_token" value="([^"]+)"', page.text)
    assert form_token
    form = {"form_token": form_token[1], "verdict": "maybe"}
    answer = await browser.post("/payments/" + "01" * 16, data=form, headers=SELF)
    assert (answer.status_code, "must be release or refuse" in answer.text) == (400, True)
    long = form | {"verdict": "release", "comment": "x" * 501}
    assert (await browser.post("/payments/" + "01" * 16, data=long, headers=SELF)).status_code == 400
    out = await browser.post("/logout", data={"form_token": form_token[1]}, headers=SELF)
    assert out.headers["location"] == "/login"
    browser.cookies.set(f"{COOKIE}_7171", "old")
    assert (await browser.get("/")).headers["location"] == "/login"


async def test_a_verdict_needs_the_analysts_own_certificate(
    browser: httpx.AsyncClient, config: PageConfig, folder: Path
) -> None:
    path = config.analysts_file
    token = new_token(path, "amina")
    make_analyst(folder, folder_of(path), "amina", token)
    assert own_key(path, "amina", token).startswith(b"-----BEGIN PRIVATE KEY")
    assert b"ENCRYPTED" in (folder_of(path) / "amina.key").read_bytes()
    assert own_key(path, "amina", "another") == own_key(path, "baraka", token) == b""
    await log_in(browser, new_token(path, "amina"))  # and no certificate for it
    form_token = re.search(r'name="form_token" value="([^"]+)"', (await browser.get("/nowhere")).text)
    assert form_token
    form = {"form_token": form_token[1], "verdict": "release"}
    answer = await browser.post("/payments/" + "01" * 16, data=form, headers=SELF)
    assert (answer.status_code, "no certificate that fits your token" in answer.text) == (403, True)
    remove_analyst(path, "amina")
    assert not list(folder_of(path).iterdir())
