"""Writes a debt off after maker-checker approval. One atomic group clears the debt and sets the limit to zero."""

from __future__ import annotations

from kibubu.overdraft.v1 import overdraft_pb2 as pb
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.currencies import BY_NUMBER
from node.ledger.columns import Column
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from node.payments.plan import Leg, derived_id, pack_chain
from node.products.overdraft.collecting import JOB, has_charged_yesterday
from node.products.overdraft.customers import LIMIT, WRITE_OFF, CustomerOverdraft, Limit, WriteOff
from node.products.overdraft.debts import owed_minor, read_debt
from node.products.overdraft.drawing import SHUT
from node.products.overdraft.terms import CONTROL
from node.service.approvals.proposals import ProposalPolicy
from node.service.approvals.summaries import Summary, account_text, money_text
from node.service.payments.holdings import funds_minor
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.roles import APPROVERS
from node.storage.books.ledger_store import LedgerStore

_ENDED = Limit()  # Unlike a lender's own limit of zero, it names no lender.
_CAUSES: dict[int, str] = {
    pb.CAUSE_UNRECOVERABLE: "it cannot be recovered",
    pb.CAUSE_DEATH: "the customer has died",
    pb.CAUSE_FRAUD: "it results from fraud",
}


def proposed_commands(
    store: LedgerStore, own: CustomerOverdraft, request_id: int, cause: int, maker: str
) -> list[raft_pb2.Command]:
    """Return the writes of a proposal. Raises InvalidRequestError."""
    if cause not in _CAUSES:
        raise InvalidRequestError("cause: must be unrecoverable, death or fraud")
    if store.rules < ATOMIC_GROUPS:
        raise InvalidRequestError("a node still runs an older release, which has no write-offs; upgrade it first")
    if not own.debt.entries:
        raise InvalidRequestError("account_number: this customer owes nothing")
    write_off = WriteOff(
        lender=own.debt.lender or own.lender, debt_account=own.debt_account, drawn_ns=own.debt.drawn_ns,
        amount_minor=own.debt.owed_minor, cause=cause,
    )  # fmt: skip
    return [
        WRITE_OFF.put(own.wallet, write_off, request_id=request_id, author=maker),
        LIMIT.put(own.wallet, _ENDED, request_id=derived_id(request_id, "limit"), author=maker),
    ]


def awaits_lender(store: LedgerStore, wallet: int, lender: int) -> bool:
    """Return whether this lender has set no limit since its debt was written off."""
    write_off = WRITE_OFF.read(store, wallet)
    return write_off is not None and write_off.lender == lender and LIMIT.read(store, wallet) == _ENDED


def _summarise(store: LedgerStore, proposed: raft_pb2.Proposed) -> Summary:
    put = proposed.commands[0].put_document
    wallet, write_off = int(put.key), WRITE_OFF.decode(put.body)
    amounts_minor = write_off.amount_minor, owed_minor(store, write_off.debt_account), funds_minor(store, wallet)
    then, now, balance = (money_text(store.columns.item(wallet, Column.LEDGER), one) for one in amounts_minor)
    return Summary(
        f"Write off the overdraft of {account_text(store, wallet)}, {then} when proposed",
        f"owes {now} to {account_text(store, write_off.lender)}\nhas {balance} in the wallet and savings\n",
        f"the whole debt is written off, because {_CAUSES[write_off.cause]}\nthe limit is zero\n",
    )


def _check_approval(store: LedgerStore, proposed: raft_pb2.Proposed, now_ns: int) -> None:
    """Wait for the daily run, because a fee that is on its way would begin a new debt."""
    currency = BY_NUMBER[store.columns.item(int(proposed.commands[0].put_document.key), Column.LEDGER)]
    if not has_charged_yesterday(store, currency.letters, now_ns):
        raise InvalidRequestError(f"proposal_id: the job {JOB} has not yet charged yesterday's fees; try again later")


def _completed(store: LedgerStore, proposed: raft_pb2.Proposed) -> raft_pb2.Proposed:
    """Add the transfer of the present debt, which the checker has seen. Fees and repayments may have changed it."""
    done = raft_pb2.Proposed(commands=proposed.commands)
    record, limit = (one.put_document for one in done.commands)
    write_off = WRITE_OFF.decode(record.body)
    account, currency = write_off.debt_account, BY_NUMBER[store.columns.item(int(record.key), Column.LEDGER)]
    debt = read_debt(store, account, currency.clock)
    if debt.drawn_ns != write_off.drawn_ns:
        raise InvalidRequestError("proposal_id: the debt has ended, or more was borrowed; reject this proposal")
    if store.columns.item(account, Column.FLAGS) & SHUT:
        raise InvalidRequestError(f"proposal_id: the debt account #{account} is frozen; unfreeze it first")
    record.body = WRITE_OFF.encode(replace(write_off, amount_minor=debt.owed_minor))
    limit.ClearField("replaces_version")  # A limit that the lender has set meanwhile ends too.
    control = store.account_by_handle(currency.number, "system", f"{currency.letters}/{CONTROL}")
    leg = Leg(account, control, debt.owed_minor, TransferCode.OVERDRAFT_WRITE_OFF, currency.number)
    done.transfers = pack_chain(derived_id(int.from_bytes(done.commands[0].request_id), "write-off"), [leg])
    return done


POLICY = ProposalPolicy("overdraft-write-off", _summarise, APPROVERS, _check_approval, _completed)
