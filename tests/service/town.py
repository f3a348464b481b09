"""A small country on one ledger: the operator's accounts in two currencies, a fraud check that says what it is told to,
and as many fresh people, agents and shops as a test wants."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np
from kibubu.raft.v1 import raft_pb2

from node.ledger import ruleset
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.entry import encode_entry
from node.ledger.records import TRANSFER, TransferFlag
from node.ledger.statuses import TransferCode
from node.payments import pin as pin_rules
from node.payments.plan import Leg, pack_chain
from node.payments.tariffs import DatedTariffs, tariff_of
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.leader import Check, Leader
from tests.service.one_node import PIN, PIN_KEY, START_NS, OneNode

KES, UGX = 404, 800
CURRENCY = {KES: "KES", UGX: "UGX"}
MINOR = {KES: 100, UGX: 1}  # of a shilling
HANDLES = {AccountKind.AGENT: "agent", AccountKind.TILL: "till", AccountKind.PAYBILL: "paybill"}
_PHONES = {KES: "2547{:08}", UGX: "25677{:07}"}
_NO_OVERDRAFT = AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
_SYSTEM = {
    "issuance": (AccountKind.ISSUANCE, AccountFlag(0)),
    "fees": (AccountKind.FEE_REVENUE, _NO_OVERDRAFT),
    "excise": (AccountKind.EXCISE_DUTY, _NO_OVERDRAFT),
    "airtime": (AccountKind.AIRTIME, _NO_OVERDRAFT),
    "commissions": (AccountKind.OTHER, AccountFlag(0)),
    "vouchers": (AccountKind.SUSPENSE, _NO_OVERDRAFT),
    "liquidity": (AccountKind.LIQUIDITY, _NO_OVERDRAFT),
}
_LIQUIDITY = 1_000_000_000_000  # shillings


@dataclass(frozen=True, slots=True)
class Party:
    """Somebody with a phone, and with an agent's or a shop's number unless it is a customer."""

    account: int
    kind: AccountKind
    ledger: int
    phone: str
    number: str = ""


@cache
def tariffs(path: Path) -> DatedTariffs:
    """A tariff of Kenya, and the same prices in Uganda's shillings, which have no cents."""
    kenya = path.read_bytes()
    uganda = kenya.replace(b'"KES"', b'"UGX"').replace(b"ledger = 404", b"ledger = 800")
    return DatedTariffs.of([tariff_of(kenya, "kenya"), tariff_of(uganda, "uganda")])


class Town:
    def __init__(
        self, folder: Path, prices: Path = SAMPLE_FOLDER / "kenya-2023-07-29.toml", map_bytes: int = 1 << 28
    ) -> None:
        self.node = OneNode(folder, map_bytes=map_bytes)
        self.now_ns = START_NS
        self.check = Check()
        self.tariffs = tariffs(prices)
        self.ids = count(1)
        self._people = count(1)
        self._system = {
            (ledger, name): self.node.account("system", f"{letters}/{name}", kind=kind, flags=int(flags), ledger=ledger)
            for ledger, letters in CURRENCY.items()
            for name, (kind, flags) in _SYSTEM.items()
        }
        for ledger, minor in MINOR.items():
            self.fund([(self.system("liquidity", ledger), _LIQUIDITY * minor)], ledger)
        for pair in ("KES/UGX", "UGX/KES"):  # alike, so that one table of answers is right for both
            self.node.put_rate(pair, "28")
        # All that this release knows of the ledger's rules; where none has a version, a document that nobody reads.
        self.document("rules", "rules", str(ruleset.NEWEST).encode())
        self.node.put_receipt_key()

    def system(self, name: str, ledger: int = KES) -> int:
        """An account of the operator."""
        return self._system[ledger, name]

    def leader(self, **settings: Any) -> Leader:
        """For the event loop that runs now."""
        leader = Leader(self.node, **({"tariffs": self.tariffs, "fraud": self.check} | settings))
        leader.now_ns = self.now_ns
        return leader

    def pass_time(self, leader: Leader, seconds: float) -> None:
        leader.now_ns = self.now_ns = self.now_ns + int(seconds * 1_000_000_000)
        self.node.write(encode_entry(self.now_ns))

    async def end(self, leader: Leader, payment_id: int, end: TransferFlag) -> bool:
        """What a payment has reserved is posted or voided, as operators and analysts do it; False = it had ended."""
        stored = leader.view.history.payment(payment_id)
        assert stored is not None
        reserved = zip(stored.transfers["id_hi"].tolist(), stored.transfers["id_lo"].tolist(), strict=True)
        legs = [
            Leg(0, 0, 0, TransferCode.REVERSAL_END, 0, ends=high << 64 | low, end=end, transfer_id=self.new_id())
            for high, low in reserved
        ]
        applied = await leader.admission.submit(transfers=pack_chain(payment_id, legs))
        return not applied.replies["status"].any()

    def new_id(self) -> int:
        """Of a command or a transfer; payments have small numbers."""
        return 1 << 100 | next(self.ids)

    def document(self, kind: str, key: str, body: bytes) -> None:
        put = raft_pb2.PutDocument(kind=kind, key=key, body=body, author="amina")
        self.commands([raft_pb2.Command(put_document=put)])

    def commands(self, commands: Sequence[raft_pb2.Command]) -> None:
        for command in commands:
            command.request_id = self.new_id().to_bytes(16, "big")
        packed = raft_pb2.Commands(commands=commands).SerializeToString()
        outcomes = self.node.write(encode_entry(self.now_ns, commands=packed)).commands
        refused = [one.status.name for one in outcomes if one.status]
        assert not refused, f"the ledger refused a command: {refused[0]}"

    def new_phone(self, ledger: int = KES) -> str:
        """Of nobody yet."""
        return _PHONES[ledger].format(next(self._people))

    def parties(
        self, kinds: Sequence[AccountKind], ledger: int = KES, *, shillings: int = 0, tier: int = 0, phone: str = ""
    ) -> list[Party]:
        """New ones, all with the PIN, in one entry of the log."""
        made, first = [], self.node.store.accounts_total + 1
        for account, kind in enumerate(kinds, first):
            number = "" if kind is AccountKind.CUSTOMER else f"{700_000 + account}"
            made.append(Party(account, kind, ledger, phone or self.new_phone(ledger), number))
        self.commands([_creating(party, tier) for party in made])
        if shillings:
            self.fund([(party.account, shillings * MINOR[ledger]) for party in made], ledger)
        return made

    def fund(self, sums: Sequence[tuple[int, int]], ledger: int = KES) -> None:
        """Accounts and what each gets from the operator; what is less than nothing goes back there."""
        records, issuance = np.zeros(len(sums), TRANSFER), self.system("issuance", ledger)
        for record, (account, minor) in zip(records, sums, strict=True):
            record["id_lo"], record["id_hi"], record["ledger"] = next(self.ids), 1 << 41, ledger
            record["debit_account"], record["credit_account"] = (
                (issuance, account) if minor > 0 else (account, issuance)
            )
            record["amount_minor"], record["code"] = abs(minor), TransferCode.ISSUE
        result = self.node.write(encode_entry(self.now_ns, transfers=records.tobytes()))
        assert not result.replies["status"].any(), result.replies["status"]

    def set_flags(self, account: int, *flags: AccountFlag) -> None:
        """These and the one that forbids an overdraft."""
        change = raft_pb2.SetFlags(account_number=account, flags=sum(flags, int(_NO_OVERDRAFT)))
        self.commands([raft_pb2.Command(set_flags=change)])

    def available(self, account: int) -> int:
        row = self.node.store.columns[account]
        return int(row[Column.CREDITS_POSTED] - row[Column.DEBITS_POSTED] - row[Column.DEBITS_PENDING])

    def balance(self, account: int) -> int:
        return self.available(account) + int(self.node.store.columns[account, Column.DEBITS_PENDING])


def _creating(party: Party, tier: int) -> raft_pb2.Command:
    handles = [raft_pb2.AccountHandle(key="msisdn", value=party.phone)]
    if party.number:
        handles.append(raft_pb2.AccountHandle(key=HANDLES[party.kind], value=party.number))
    return raft_pb2.Command(
        create_account=raft_pb2.CreateAccount(
            ledger=party.ledger, kind=int(party.kind), flags=int(_NO_OVERDRAFT), handles=handles, tier=tier,
            name=f"{party.kind.name.title()} {party.account}",
            pin_verifier=pin_rules.verifier(PIN_KEY, party.account, PIN),
        )
    )  # fmt: skip
