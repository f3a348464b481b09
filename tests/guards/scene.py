"""A new customer and a new business on a real cluster, for one test of a guard."""

from __future__ import annotations

import itertools
import uuid
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import httpx
from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.keys_pb2 import Key, KeyAccount

from cluster.operations import credentials
from cluster.operations.accounts import find_account
from cluster.setup import demo
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.vocabulary import AccountKind
from tests.cluster import command
from tests.console.client import Client

OPENING_SHILLINGS = 15_000
_numbers = itertools.count(1)


@dataclass(frozen=True)
class Cluster:
    layout: Layout
    caller: Caller
    api: httpx.Client
    console: httpx.BaseTransport
    logins: dict[str, Client] = field(default_factory=dict)

    def logged_in(self, name: str) -> Client:
        """Returns the console as one of the demo's people sees it."""
        if name not in self.logins:
            client = Client(httpx.Client(transport=self.console, base_url=self.layout.console_url, timeout=60))
            client.post("/login", name=name, password=credentials.demo_logins(self.layout)[1])
            self.logins[name] = client
        return self.logins[name]


class Scene:
    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster, self.layout, self.caller, self.folder = cluster, cluster.layout, cluster.caller, folder
        number = next(_numbers)
        self.phone, self.business_phone = f"254734{number:06}", f"254735{number:06}"
        self.paybill, self.business_name = str(800_000 + number), f"business-{number}"
        self.business = f"paybill:{self.paybill}"
        self.last_steps: dict[str, str] = {}  # by USSD session: all that was typed
        both: dict[str, Any] = {"pin": demo.DEMO_PIN, "opening_minor": OPENING_SHILLINGS * 100}
        customer = demo.DemoAccount("Akinyi", "msisdn", self.phone, AccountKind.CUSTOMER, **both)
        paybill = demo.DemoAccount(
            "Maji", "paybill", self.paybill, AccountKind.PAYBILL, phone=self.business_phone, **both
        )
        demo.create_accounts(self.caller, [customer, paybill])

    def kibubu(self, *arguments: object) -> str:
        """Runs a command that must succeed."""
        return command.kibubu(self.layout, *arguments)

    def output_of(self, *arguments: object) -> str:
        """Runs a command that may be refused, but must not crash or be called wrongly."""
        result = command.result_of(self.layout, *arguments)
        assert isinstance(result.exception, SystemExit | None), result.exception
        assert "Usage:" not in result.output, result.output
        return result.output

    def balance_minor(self, account: str) -> int:
        return int(find_account(self.caller, account).balance_minor)

    @cached_property
    def maker(self) -> Credential:
        return self._new_key("maker", *credentials.KEY_RIGHTS)

    @cached_property
    def checker(self) -> Credential:
        return self._new_key("checker", *credentials.KEY_RIGHTS)

    @cached_property
    def reader(self) -> Credential:
        return self._new_key("reader", "read")

    def _new_key(self, holder: str, *rights: str) -> Credential:
        credential, key = Credential(key_id=str(uuid.uuid4()), secret=credentials.new_secret()), self._terms(*rights)
        key.key_id, key.holder = credential.key_id, holder
        credentials.put_key(self.caller, key, credential.secret)
        return credential

    def employee(self, job: str, *rights: str) -> Client:
        """Returns the console as one of the business's people sees it."""
        name, password = f"{job}-{self.paybill}", credentials.demo_logins(self.layout)[1]
        if name not in self.cluster.logins:
            credentials.invite_to_business(self.layout, self.caller, name, password, self._terms(*rights), is_demo=True)
        return self.cluster.logged_in(name)

    def _terms(self, *rights: str) -> Key:
        account = KeyAccount(kind="paybill", number=self.paybill, currency="KES")
        return Key(
            business=self.business_name, accounts=[account], rights=[credentials.KEY_RIGHTS[name] for name in rights]
        )
