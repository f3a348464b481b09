"""Stores a profile's documents in a running cluster, and opens the accounts that they need.

The leader previews every document before the first is written. The first line of each stored version is a stamp with a
checksum, which distinguishes the profile's versions from those of staff. The ledger is thus the only state, and an
interrupted run can be repeated from any workstation.
"""

from __future__ import annotations

import hashlib
import re
import tomllib
from collections.abc import Callable, Collection
from dataclasses import dataclass
from datetime import UTC, datetime

import tomli_w
from kibubu.config.v1 import config_pb2 as pb

from cluster.operations.documents import get_document
from cluster.profile.reading import DATE_FIELDS, Content, Profile, for_products
from cluster.setup import initial_data, products
from cluster.setup.initial_data import FirstAccount, ask_once_upgraded, create_accounts, look_up
from kibubu_client.country_clock import Clock
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import InvalidRequestError, KibubuError
from kibubu_shared.admin.calls import Caller, all_items
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.progress import Say
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS, AccountKind
from ussd_edge.menu_config import check_menu

_STAMP = "# From the operator profile of "
_LISTS = "lists"  # Staff maintain the lists of phone numbers in the fraud rules, so a profile leaves them alone.


@dataclass(slots=True)
class Step:
    """What happened to one document. The state is unchanged, kept, stored, waits or deferred."""

    kind: str
    key: str
    state: str = "unchanged"
    proposal_id: str = ""


def apply_profile(
    profile: Profile, caller: Caller, say: Say, *, overwrite: Collection[str] = (), accept_unusual: bool = False,
    confirm: Callable[[], None] = lambda: None, seed: Callable[[], None] = lambda: None,
) -> list[Step]:  # fmt: skip
    """Store or propose each document that differs from the ledger's.

    `overwrite` names the kinds whose changes by staff may be replaced. `confirm` runs before the first write, and
    `seed` between the tiers and the first account. Raises ProfileError before any write, or KibubuError or SeedError.
    """
    steps, puts = preview_profile(profile, caller, say, overwrite=overwrite, accept_unusual=accept_unusual)
    if puts:
        confirm()
    tiers, *others = steps
    _store(profile, caller, tiers, puts.get(tiers.kind), say)
    seed()
    _open_accounts(profile, caller)
    if "savings" in puts and (proposal_id := products.open_savings_accounts(caller, profile.operator.currency)[1]):
        say(f"savings: the bank's account needs a second approver: kibubu proposal approve {proposal_id} --as NAME")
    for step in others:
        _store(profile, caller, step, puts.get(step.kind), say)
    return steps


def preview_profile(
    profile: Profile, caller: Caller, say: Say, *, overwrite: Collection[str] = (), accept_unusual: bool = False
) -> tuple[list[Step], dict[str, pb.PutDocumentRequest]]:
    """Return a step for each document, and the necessary writes by kind, without writing. Raises ProfileError."""
    is_new = _check_ledger(profile, caller)
    documents, puts = _wanted(profile, caller), {}
    steps = [Step(kind, _key_of(kind, content)) for kind, content in documents.items()]
    for step in steps:
        if put := _change(profile, caller, step, documents[step.kind], say, may_overwrite=step.kind in overwrite):
            put.accept_unusual = accept_unusual or is_new
            for line in _preview(profile, caller, put, is_new=is_new):
                say(f"{step.kind}: {line}")
            puts[step.kind] = put
    return steps, puts


def _check_ledger(profile: Profile, caller: Caller) -> bool:
    """Refuse a ledger of another country or currency. Return whether the ledger is still without accounts."""
    currency = initial_data.first_currency(caller)
    stamped = _last_stamped(caller, get_document(caller, "tiers", "tiers"))
    profile.check_place(_country_in(stamped) if stamped else "", currency)
    return not currency


def _wanted(profile: Profile, caller: Caller) -> dict[str, Content]:
    """Return the documents to store. They include terms that close a disabled product to new business from today."""
    newest = {
        kind: _content(get_document(caller, kind, keys[-1]))
        for kind in DATE_FIELDS
        if (keys := _dated_keys(caller, kind, profile.operator.currency))
    }
    documents = for_products(profile.products, profile.documents, newest)
    for kind in newest.keys() & documents.keys() - {"tariff"}:
        if "effective" not in documents[kind]:
            since = newest[kind]["effective"]
            is_closed = documents[kind] | {"effective": since} == newest[kind]
            documents[kind]["effective"] = since if is_closed else max(since, _midnight(profile))
    if "qr" in documents:
        documents["qr"] = documents["qr"] | check_menu(profile.phone_settings, profile.operator.brand).poster_keys()
    return documents


def _midnight(profile: Profile) -> datetime:
    now = datetime.now(Clock(profile.operator.offset_minutes).zone)
    return now.replace(hour=0, minute=0, second=0, microsecond=0)


def _key_of(kind: str, content: Content) -> str:
    if kind == "tariff":
        return f"{content['currency']}/{content['effective_date']}"
    if kind in DATE_FIELDS:
        return f"{content['currency']}/{content['effective'].astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    return kind if kind == "tiers" else str(content.get("currency", "all"))


def _change(
    profile: Profile, caller: Caller, step: Step, wanted: Content, say: Say, *, may_overwrite: bool
) -> pb.PutDocumentRequest | None:
    """Return the request that updates a document, or None if the document stays as it is."""
    replaced = current = get_document(caller, step.kind, step.key)
    today, today_key, keys = _midnight(profile), step.key, list[str]()
    if step.kind in DATE_FIELDS:
        today_key = _key_of(step.kind, wanted | {"effective": today, "effective_date": today.date()})
        keys = _dated_keys(caller, step.kind, profile.operator.currency)
        if step.kind == "tariff" and (first := min([step.key, *keys])) > today_key:
            rule = f"you have no prices before {first[-10:]}; set {today.date()} so that customers can pay"
            say(f"warning: {profile.error_in(step.kind, f'effective_date: {rule}')}")
        for key in (one for one in keys if one != step.key and one > min(step.key, today_key)):
            step.state = "kept"
            say(f"{step.kind}: the ledger also has {key}, which applies from then until a document with a later date")
        replaced = get_document(caller, step.kind, max((key for key in keys if key <= step.key), default=step.key))
    if _content(current) == wanted:
        return None
    stamped = _last_stamped(caller, replaced)
    is_copied = _undated(_content(replaced)) == _undated(wanted)
    if replaced.version and not (may_overwrite or is_copied or (stamped and _content(stamped) == _content(replaced))):
        change = f"{replaced.author} stored version {replaced.version} of {replaced.key} outside the profile"
        advice = f"copy what should stay into the profile, and run `kibubu profile apply --overwrite {step.kind}`"
        if not stamped or _content(stamped) != wanted:
            raise profile.error_in(step.kind, f"{change}; {advice}")
        step.state = "kept"
        say(f"{step.kind}: kept, because {change}; {advice}")
        return None
    if keys and step.key < today_key:
        rule = f"must be {today.date()} or later for this change, because past terms are final"
        raise profile.error_in(step.kind, f"{DATE_FIELDS[step.kind]}: {rule}")
    lists = tomllib.loads(current.body.decode()).get(_LISTS)
    text = tomli_w.dumps(wanted | ({_LISTS: lists} if lists else {}))
    body = _stamped(text, profile.operator.country, current.version + 1)
    return pb.PutDocumentRequest(
        request_id=fixed_id(f"profile {step.kind} {body}"), kind=step.kind, key=step.key, body=body.encode(),
        author="profile", replaces_version=current.version,
    )  # fmt: skip


def _preview(profile: Profile, caller: Caller, put: pb.PutDocumentRequest, *, is_new: bool) -> list[str]:
    """Have the leader validate a document. Return its changes, or for a new ledger only the unusual ones."""
    try:
        found = ask_once_upgraded(caller, pb.PreviewDocumentRequest(kind=put.kind, key=put.key, body=put.body))
    except InvalidRequestError as error:
        if _lacks_earlier_step(profile, caller, str(error)):
            return [] if is_new else ["is stored once its tiers and accounts exist"]
        raise profile.error_in(put.kind, str(error)) from error
    handles = [one.value for one in _tax_accounts(profile)] if put.kind == "tariff" else []
    solved = [line for line in found.unusual if any(handle in line for handle in handles)]
    unusual = [line for line in found.unusual if line not in solved]
    if unusual and not put.accept_unusual:
        advice = "run `kibubu profile apply --accept-unusual` if it is intended"
        raise profile.error_in(put.kind, f"this looks like a mistake ({'; '.join(unusual[:5])}); {advice}")
    return unusual if is_new else [line for line in found.changes if line not in solved]


def _lacks_earlier_step(profile: Profile, caller: Caller, refusal: str) -> bool:
    """Return whether the leader refuses a well-formed document only for tiers or accounts that are still to come."""
    tiers = profile.documents["tiers"]
    if absent := re.search(r"there is no tier (\d+)", refusal):
        return any(one.get("number") == int(absent[1]) for one in tiers["tier"])
    if "the lowest tier" in refusal:
        return _content(get_document(caller, "tiers", "tiers")) != tiers
    return re.search("first create an account|allowed to go below zero|there is no paybill", refusal) is not None


def _store(profile: Profile, caller: Caller, step: Step, put: pb.PutDocumentRequest | None, say: Say) -> None:
    if put is None:
        return
    try:
        answer = ask_once_upgraded(caller, put)
    except InvalidRequestError as error:
        if not _lacks_earlier_step(profile, caller, str(error)):
            raise
        step.state = "deferred"
        say(f"{step.kind}: not stored yet ({error}); apply the profile again once that is approved or created")
        return
    if answer.status == COMMAND_WAITS:
        step.state, step.proposal_id = "waits", answer.proposal_id
        say(f"{step.kind}: needs a second approver: kibubu proposal approve {step.proposal_id} --as NAME")
    elif answer.status in COMMAND_DONE:
        step.state = "stored"
        say(f"{step.kind}: stored version {answer.version} of {step.key}")
    else:
        raise KibubuError(f"{step.kind} and the documents after it were not stored: {answer.status_name}")


def _tax_accounts(profile: Profile) -> list[FirstAccount]:
    currency = CURRENCIES[profile.operator.currency]
    names = {tax["account"]: tax["name"] for tax in profile.documents["tariff"].get("taxes", ())}
    return [
        FirstAccount(name, "system", f"{currency.letters}/{account}", AccountKind.EXCISE_DUTY, ledger=currency.number)
        for account, name in names.items()
    ]


def _open_accounts(profile: Profile, caller: Caller) -> None:
    if not initial_data.has_system_accounts(caller, profile.operator.currency):
        initial_data.seed_currency(caller, profile.operator.currency)
    accounts, currency = _tax_accounts(profile), CURRENCIES[profile.operator.currency]
    if "protection" in profile.documents:
        handle = f"{currency.letters}/{initial_data.REIMBURSEMENTS}"
        accounts.append(
            FirstAccount("Fraud reimbursements", "system", handle, AccountKind.SUSPENSE, ledger=currency.number)
        )
    for one in accounts:
        if not look_up(caller, [(one.key, one.value)], one.ledger)[0].account_number:
            create_accounts(caller, [one])


def _dated_keys(caller: Caller, kind: str, currency: str) -> list[str]:
    documents = all_items(caller, pb.ListDocumentsRequest(kind=kind), "documents")
    return [one.key for one in documents if one.key.startswith(currency)]


def _content(document: pb.Document) -> Content:
    return {name: value for name, value in tomllib.loads(document.body.decode()).items() if name != _LISTS}


def _undated(content: Content) -> Content:
    return {name: value for name, value in content.items() if name not in DATE_FIELDS.values()}


def _stamped(text: str, country: str, version: int) -> str:
    """The checksum covers the version, so an old text that staff have restored counts as their change."""
    return f"{_STAMP}{country}, {hashlib.sha256(f'{version} {text}'.encode()).hexdigest()[:16]}\n{text}"


def _country_in(document: pb.Document) -> str:
    return document.body.decode().removeprefix(_STAMP)[:2]


def _last_stamped(caller: Caller, newest: pb.Document) -> pb.Document | None:
    """Return the last version of a document that a profile wrote."""
    for version in range(newest.version, 0, -1):
        one = get_document(caller, newest.kind, newest.key, version)
        if (body := one.body.decode()) == _stamped(body.partition("\n")[2], _country_in(one), version):
            return one
    return None
