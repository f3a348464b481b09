"""This module answers the menu's queries about an overdraft."""

from __future__ import annotations

from kibubu.overdraft.v1 import overdraft_pb2 as pb

from ussd_edge.ledger.phone_reader import PhoneReader
from ussd_edge.menu.answers import Answer, Overdraft, OverdraftTerms
from ussd_edge.menu.asks import AskOverdraft
from ussd_edge.step_ids import StepIds

_ACTIONS = {None: pb.ACTION_UNSPECIFIED, True: pb.ACTION_OPT_IN, False: pb.ACTION_OPT_OUT}


async def terms(holder: PhoneReader) -> Answer:
    found = await holder.client.overdraft_terms(holder.currency)
    shown = OverdraftTerms(found.lender_name, found.due_days, found.cost_max_bps)
    return Answer("ok", overdraft_terms=shown if found.due_days else None)


async def answer(holder: PhoneReader, ids: StepIds, ask: AskOverdraft) -> Answer:
    action = _ACTIONS[ask.opts_in]
    request = pb.ManageOverdraftRequest(
        request_id=ids.of(ask.step, f"overdraft {action}"), msisdn=holder.msisdn, currency=holder.currency,
        pin=ask.pin, action=action,
    )  # fmt: skip
    response = await holder.client.manage_overdraft(request)
    if response.status:
        return Answer(response.status_name, tries_left=response.pin_tries_left)
    own = response.overdraft
    shown = Overdraft(
        own.has_opted_in, own.limit_minor, own.available_minor, own.owed_minor, own.due_time_ns, own.is_overdue
    )
    return Answer("ok", overdraft=shown)
