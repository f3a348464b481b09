"""Somebody with an invitation, a browser and an authenticator app."""

import base64
import json
import re

import pyotp

from kibubu_shared.admin.access import console_users

PASSWORD = "maji ya chai moto"
WRONG_PASSWORD = "Wrong name or password"


def is_inside(client):
    return client.http.get("/nowhere").status_code == 404


def session_of(client):
    (cookie,) = (one.value for one in client.http.cookies.jar if one.name.startswith("kibubu_review"))
    return json.loads(base64.b64decode(cookie.partition(".")[0]))["login"]


def login_of(served, client):
    return served.parts.logins.find(session_of(client))


def actions(served):
    """Oldest first, without the entries that every page gets."""
    found = (entry["action"] for entry in reversed(served.parts.audit_log.newest()))
    return [action for action in found if action not in ("looked", "submitted")]


class Invited:
    def __init__(self, served, certificates, name="amina", role=console_users.CARE, *, is_demo=False, url=None):
        self.served, self.name, self.token, self.secret = served, name, console_users.new_token(), ""
        self.file, self._url = served.parts.config.file.people_file, [url] if url else []
        person = console_users.ConsoleUser(role, console_users.hash_of(self.token), is_demo=is_demo)
        console_users.add(self.file, certificates, name, person, self.token)
        self.client = self.browser()

    def browser(self):
        return self.served.client(*self._url)

    def open_invitation(self, client=None):
        client = client or self.client
        said = client.post("/login", token=self.token)
        if found := re.search('id="code-secret">([^<]+)', client.last.text):
            self.secret = found[1].replace(" ", "")
        return said

    def code(self, steps=0):
        return pyotp.TOTP(self.secret).generate_otp(self.served.now_ns // (30 * 10**9) + steps)

    def wrong_code(self):
        return min({"000000", "000001", "000002", "000003"} - {self.code(steps) for steps in (-1, 0, 1)})

    def choose(self, password=PASSWORD, client=None, **changes):
        form = {"new_password": password, "again": password, "code": self.code()} | changes
        return (client or self.client).post("/welcome", **form)

    def begin(self):
        """The first login, after which the clock goes on until no code near it is used."""
        self.open_invitation()
        self.choose()
        assert is_inside(self.client)
        self.served.now_ns += 120 * 10**9
        return self

    def give_password(self, password=PASSWORD, client=None):
        """In a new browser, unless one is given."""
        client = client or self.browser()
        client.post("/login", name=self.name, password=password)
        return client

    def log_in(self, password=PASSWORD, client=None):
        self.served.now_ns += 30 * 10**9
        client = self.give_password(password, client)
        client.post("/login/second", code=self.code())
        return client
