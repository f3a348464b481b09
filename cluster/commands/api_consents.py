"""Defines `kibubu api consent`, which lists and cancels a business's mandates, links and authorisation codes."""

from __future__ import annotations

import uuid
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.shared_options import AS, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.json_fields import fields_of
from kibubu_shared.admin.money import money

if TYPE_CHECKING:
    from kibubu.business.v1.accounts_pb2 import Consent


@click.group()
def consent() -> None:
    """List and cancel customers' consents to a business.

    A consent is a mandate, an account link or an authorisation code.
    """


@consent.command("list")
@click.argument("business")
@click.option("--ended", is_flag=True, help="Also list those that were declined, cancelled, used up or have expired.")
@AS
def list_consents(business: str, person: str, *, ended: bool) -> None:
    """List a business's active, paused and requested consents."""
    from kibubu.business.v1.accounts_pb2 import ListBusinessConsentsRequest
    from kibubu.business.v1.accounts_pb2_grpc import AccountsServiceStub
    from kibubu.consents.v1 import consents_pb2 as pb

    from cluster.operations.api_keys import all_keys

    states = () if ended else (pb.CONSENT_STATE_WAITING, pb.CONSENT_STATE_ACTIVE, pb.CONSENT_STATE_PAUSED)
    request, count = ListBusinessConsentsRequest(business=business, states=states), 0
    output.result(consents=[])
    with caller_as(person) as caller:
        if not business or next(all_keys(caller, business), None) is None:
            raise click.ClickException(f"there is no business {business!r}; `kibubu api key list` shows them")
        while True:
            page = caller.leader(lambda channel: AccountsServiceStub(channel).ListBusinessConsents, request)
            if page.HasField("refusal"):
                raise click.ClickException(page.refusal.sentence)
            for one in page.consents:
                output.item("consents", _line(one), _fields(one))
            count += len(page.consents)
            if not page.next_page_token:
                break
            request.page_token = page.next_page_token
    if not count:
        output.result("no consents")


@consent.command()
@click.argument("business")
@click.argument("consent_id", type=click.UUID)
@AS
@YES
def cancel(business: str, consent_id: uuid.UUID, person: str, *, yes: bool) -> None:
    """Cancel a mandate, link or code of BUSINESS permanently."""
    from kibubu.business.v1.accounts_pb2 import CancelConsentRequest
    from kibubu.business.v1.accounts_pb2_grpc import AccountsServiceStub

    request = CancelConsentRequest(business=business, consent_id=consent_id.hex)
    with caller_as(person) as caller:
        confirm_at_terminal(f"This cancels {consent_id}. A new consent needs the customer's PIN.", yes=yes)
        answer = caller.leader(lambda channel: AccountsServiceStub(channel).CancelConsent, request)
    if answer.HasField("refusal"):
        raise click.ClickException(answer.refusal.sentence)
    output.result(_line(answer.consent), **_fields(answer.consent))


def _fields(found: Consent) -> dict[str, Any]:
    return fields_of(found) | {"consent_id": uuid.UUID(found.consent_id)}


def _line(found: Consent) -> str:
    from kibubu.consents.v1.consents_pb2 import ConsentKind, ConsentState

    kind = ConsentKind.Name(found.kind).removeprefix("CONSENT_KIND_").lower()
    state = ConsentState.Name(found.state).removeprefix("CONSENT_STATE_").lower()
    limit = f", up to {money(found.currency, found.terms.amount_max_minor)}" if found.terms.amount_max_minor else ""
    parties = f"{found.account.name} ({found.account.number}) to {found.payee.kind}:{found.payee.number}"
    return f"{uuid.UUID(found.consent_id)}  {kind:<7}  {state:<9}  {parties}{limit}"
