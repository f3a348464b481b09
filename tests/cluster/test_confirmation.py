"""Dangerous commands say what they will do, and do nothing unless the answer is yes."""

from __future__ import annotations

import pytest
from click.testing import CliRunner
from kibubu.bulk.v1 import bulk_pb2
from kibubu.business.v1 import keys_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1 import review_pb2

from cluster import confirmation
from cluster.cli import main
from cluster.errors import CommandError, ExitCode
from kibubu_client.errors import KibubuError, NotAppliedError
from tests.cluster.scripted import ScriptedCaller, answer_commands
from tests.cluster.test_cli import commands
from tests.cluster.test_without_cents import ACCOUNTS, ID

REJECT = ("reject", "refuse")
MONEY = {"amount_minor": 5_000, "currency": "UGX", "payer": {"name": "Nakato"}}
BATCH = bulk_pb2.Batch(batch_id="may", rows=2, total_minor=5_000, currency="UGX", payer="till:1")
READINGS = {
    "LookupAccounts": ACCOUNTS,
    "LookupPayment": payments_pb2.LookupPaymentResponse(found=True),
    "ListReversals": review_pb2.ListReversalsResponse(reversals=[{**MONEY, "receiver": {"name": "Otim"}}]),
    "GetHeldPayment": review_pb2.GetHeldPaymentResponse(found=True, payment={**MONEY, "payee": {"name": "Ot\rim"}}),
    "GetBatch": bulk_pb2.GetBatchResponse(status=bulk_pb2.BULK_STATUS_OK, batch=BATCH),
    "GetKey": keys_pb2.GetKeyResponse(key={"key_id": "k", "business": "duka"}),
}


@pytest.mark.parametrize(
    ("line", "change", "plan"),
    [
        ("transfer #12 #12 5000", "CreateTransfers", "moves UGX 5,000 from Nakato"),
        *(
            (f"account {action} #12", "UpdateAccounts", "the account of Nakato #12 (UGX 90,000)")
            for action in ("close", "freeze", "block", "reset-pin --pin 1357")
        ),
        (f"reversal approve {ID}", "DecideReversal", "takes UGX 5,000 from Otim and gives it back to Nakato"),
        *((f"reversal {name} {ID}", "DecideReversal", "leaves UGX 5,000 with Otim") for name in REJECT),
        (f"fraud release {ID}", "DecideHeldPayment", "releases UGX 5,000 from Nakato to Otim"),
        *((f"fraud {name} {ID}", "DecideHeldPayment", "rejects UGX 5,000 from Nakato to Otim") for name in REJECT),
        ("fraud mode watch", "PutDocument", "only rules stop payments"),
        ("bulk reject may", "DecideBatch", "may: 2 rows, UGX 5,000 from till:1"),
        ("bulk resume may --all", "PayRows", "may be paid twice"),
        *((f"api key {name} k", "PutKey", "duka") for name in ("revoke", "withdraw")),
    ],
)
def test_a_person_is_asked_and_a_script_is_not(
    monkeypatch: pytest.MonkeyPatch, line: str, change: str, plan: str
) -> None:
    def shows_and_sends(*more: str, answer: str = "") -> tuple[bool, bool]:
        answer_commands(monkeypatch, caller := ScriptedCaller(**READINGS, **{change: KibubuError()}))
        result = CliRunner().invoke(main, [*line.split(), *more], input=answer, catch_exceptions=False)
        return plan in result.stderr, change in caller.asked

    assert shows_and_sends() == (False, True)
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    assert shows_and_sends(answer="\n") == (True, False)
    assert shows_and_sends(answer="y\n") == (True, True)
    assert shows_and_sends("--yes") == (False, True)


def confirmed(monkeypatch: pytest.MonkeyPatch, line: str, **answers: object) -> ScriptedCaller:
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    answer_commands(monkeypatch, caller := ScriptedCaller(**READINGS | answers))
    CliRunner().invoke(main, line.split(), input="y\n", catch_exceptions=False)
    return caller


@pytest.mark.parametrize("action", ["close", "freeze", "block", "reset-pin --pin 1357"])
def test_the_account_that_was_shown_is_changed_whoever_has_its_number_by_then(
    monkeypatch: pytest.MonkeyPatch, action: str
) -> None:
    caller = confirmed(monkeypatch, f"account {action} 256772000001", UpdateAccounts=NotAppliedError())
    assert caller.asked["LookupAccounts"] == ledger_pb2.LookupAccountsRequest(account_numbers=[12])
    assert caller.asked["UpdateAccounts"].updates[0].account_number == 12


@pytest.mark.parametrize(("waiting", "decided"), [([b"a"], b"a"), ([b"a", b"b"], b"original")])
def test_the_reversal_that_was_shown_is_decided_and_none_is_chosen_among_several(
    monkeypatch: pytest.MonkeyPatch, waiting: list[bytes], decided: bytes
) -> None:
    reversals = [{**MONEY, "payment_id": one, "original_payment_id": b"original"} for one in waiting]
    caller = confirmed(
        monkeypatch,
        f"reversal approve {ID}",
        LookupPayment=payments_pb2.LookupPaymentResponse(found=True, payment={"payment_id": b"original"}),
        ListReversals=review_pb2.ListReversalsResponse(reversals=reversals),
        DecideReversal=NotAppliedError(),
    )
    assert caller.asked["DecideReversal"].payment_id == decided


def test_other_commands_refuse_a_script_that_does_not_say_yes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(confirmation, "is_interactive", lambda: False)
    confirmation.confirm("This replaces n3.", yes=True)
    with pytest.raises(CommandError, match=r"This replaces n3.\n.*--yes") as refusal:
        confirmation.confirm("This replaces n3.", yes=False)
    assert refusal.value.code is ExitCode.USAGE


# They only read, only add, are undone by another command, or refuse by themselves what would do harm.
WITHOUT_A_QUESTION = {
    "profile": "check",
    "": "init audit backup balance bench chaos completion doctor down feed logs receipt repeat-rule restart resume "
    "check-id own-limit simulate start statement status stop-payment trial-balance up verify",
    "account": "change-number open record-id register registration show sim-swap thaw tier unfreeze",
    "api": "listen validation",
    "api approval": "list",
    "api callback": "list show switch-on",
    "api consent": "list",
    "api key": "change create list",
    "approvals": "list show",
    "archive": "check status",
    "backups": "arrivals check init list",
    "bulk": "list review show submit",
    "certificate": "renew",
    "certificates": "renew",
    "connector": "certificate open-account",
    "console": "backup import invite people verify-audit-log",
    "customer": "legal-hold export",
    "document": "list show",
    "feed": "certificate publish",
    "fraud": "bands evaluate impact import-labels label labels queue show simulate train trial",
    "fraud thresholds": "show",
    "host": "accept begin check install keys make master-key use",
    "fraud report": "list reimburse return show",
    "host authority": "begin hosts staff",
    "host ca": "begin hosts staff",
    "overdraft": "loan-book opt-out report show write-off",
    "proposal": "list show",
    "rails": "allocate bank-account cancel differences incoming pending reconcile report resolve resolve-incoming "
    "settle show suspense",
    "job": "list pause resume",
    "sanctions": "import status",
    "savings": "open-accounts",
    "reversal": "list propose",
    "tariff": "open-tax quote show",
}


def test_every_command_asks_or_is_known_not_to() -> None:
    silent = {path for path, command in commands() if not any("--yes" in param.opts for param in command.params)}
    assert silent == {(*group.split(), name) for group, names in WITHOUT_A_QUESTION.items() for name in names.split()}
