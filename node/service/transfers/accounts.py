"""Converts requests to create or change accounts into log commands.

The functions raise InvalidRequestError, naming the field and the rule, for an invalid request.
"""

from __future__ import annotations

from functools import partial

from kibubu.ledger.v1 import ledger_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.phones import MsisdnError, normalise
from node.ledger.columns import AccountFlag
from node.ledger.ruleset import RETURNS_AND_NUMBERS
from node.payments import pin as pin_rules
from node.service.limits import NAME_BYTES_MAX
from node.service.rpc.codec import id_from_bytes
from node.service.rpc.errors import InvalidRequestError


def creating(account: ledger_pb2.NewAccount, field: str) -> raft_pb2.Command:
    id_from_bytes(account.request_id, f"{field}.request_id")
    _check_name(account.name, f"{field}.name")
    if account.pin:
        _check_pin(account.pin, f"{field}.pin")
    return raft_pb2.Command(
        request_id=account.request_id,
        create_account=raft_pb2.CreateAccount(
            ledger=account.ledger,
            kind=account.kind,
            flags=account.flags,
            overdraft_limit_minor=account.overdraft_limit_minor,
            name=account.name,
            tier=account.tier,
            handles=[_handle(h, f"{field}.handles[{number}]") for number, h in enumerate(account.handles)],
        ),
    )


def pin_setting(request_id: bytes, number: int, pin: str, pin_key: bytes) -> raft_pb2.Command:
    """Return the command that sets a new account's PIN. The verifier needs the account number, so it comes later."""
    derived_id = bytes([request_id[0] ^ 0xF0]) + request_id[1:]  # The account's request ID, top four bits inverted.
    return raft_pb2.Command(request_id=derived_id, set_pin_verifier=_pin_verifier(pin_key, number, pin))


def _pin_verifier(pin_key: bytes, number: int, pin: str, *, temporary: bool = False) -> raft_pb2.SetPinVerifier:
    verifier = pin_rules.verifier(pin_key, number, pin)
    return raft_pb2.SetPinVerifier(account_number=number, pin_verifier=verifier, temporary=temporary)


def changing(update: ledger_pb2.AccountUpdate, field: str, pin_key: bytes) -> raft_pb2.Command:
    id_from_bytes(update.request_id, f"{field}.request_id")
    command = partial(raft_pb2.Command, request_id=update.request_id)
    number = update.account_number
    match update.WhichOneof("change"):
        case "add_handle":
            handle = _handle(update.add_handle, f"{field}.add_handle")
            return command(add_handle=raft_pb2.AddHandle(account_number=number, handle=handle))
        case "set_flags":
            return command(set_flags=raft_pb2.SetFlags(account_number=number, flags=update.set_flags))
        case "change_flags":
            flags = update.change_flags
            return command(change_flags=raft_pb2.ChangeFlags(account_number=number, add=flags.add, remove=flags.remove))
        case "remove_handle":
            # The handle is not validated, because older releases accepted forms that are now refused.
            named = raft_pb2.AccountHandle(key=update.remove_handle.key, value=update.remove_handle.value)
            return command(remove_handle=raft_pb2.RemoveHandle(account_number=number, handle=named))
        case "set_overdraft_limit_minor":
            limit_minor = update.set_overdraft_limit_minor
            limit = raft_pb2.SetOverdraftLimit(account_number=number, overdraft_limit_minor=limit_minor)
            return command(set_overdraft_limit=limit)
        case "set_pin" | "reset_pin" as change:
            pin = getattr(update, change)
            _check_pin(pin, f"{field}.{change}")
            return command(set_pin_verifier=_pin_verifier(pin_key, number, pin, temporary=change == "reset_pin"))
        case "set_sim_swap_time_ns":
            swapped_s = update.set_sim_swap_time_ns // 1_000_000_000
            return command(set_sim_swap_time=raft_pb2.SetSimSwapTime(account_number=number, swapped_s=swapped_s))
        case "block" if update.block:
            return command(block_account=raft_pb2.BlockAccount(account_number=number))
        case "block":
            raise InvalidRequestError(f"{field}.block: must be true or omitted; reset the PIN to unblock an account")
        case "set_tier":
            return command(set_tier=raft_pb2.SetTier(account_number=number, tier=update.set_tier))
        case "set_name":
            _check_name(update.set_name, f"{field}.set_name")
            return command(set_name=raft_pb2.SetName(account_number=number, name=update.set_name))
    raise InvalidRequestError(f"{field}.change: missing")


def for_older_nodes(command: raft_pb2.Command, rules: int, flags_now: int) -> raft_pb2.Command:
    """Return the command in a form that older nodes can apply during an upgrade.

    `flags_now` are the account's flags.
    """
    kind = command.WhichOneof("action")
    if rules >= RETURNS_AND_NUMBERS or kind not in ("change_flags", "remove_handle"):
        return command
    if kind == "remove_handle":
        raise InvalidRequestError("remove_handle: a node still runs an older release; upgrade all nodes first")
    change = command.change_flags
    flags = (flags_now & ~int(AccountFlag.PIN_TEMPORARY) | change.add) & ~change.remove
    set_flags = raft_pb2.SetFlags(account_number=change.account_number, flags=flags)
    return raft_pb2.Command(request_id=command.request_id, set_flags=set_flags)


def _check_pin(pin: str, field: str) -> None:
    if problem := pin_rules.problem_with(pin):
        raise InvalidRequestError(f"{field}: {problem}")


def _check_name(name: str, field: str) -> None:
    if len(name.encode()) > NAME_BYTES_MAX:
        raise InvalidRequestError(f"{field}: must be at most {NAME_BYTES_MAX} bytes")


def _handle(handle: ledger_pb2.Handle, field: str) -> raft_pb2.AccountHandle:
    """Validate a handle. A phone number must be in E.164 form, because payments could not find it in any other."""
    if handle.key == "msisdn":
        try:
            is_e164 = normalise(handle.value) == handle.value
        except MsisdnError:
            is_e164 = False
        if not is_e164:
            raise InvalidRequestError(f"{field}.value: must be a mobile number's E.164 digits without +")
    return raft_pb2.AccountHandle(key=handle.key, value=handle.value)
