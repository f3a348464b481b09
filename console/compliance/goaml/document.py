"""This module builds a report's XML from its facts and from the operator's goAML profile.

The elements are in the order of goAML's schema 5. The profile holds the operator's registration details, and the codes
of its regulator.

The subject's accounts are reported as the operator's own clients, with their holder's details. Every other party is
reported by account number and name. An element without a value is left empty here, so that the check against the
schema can name it if it is required.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from anyascii import anyascii
from kibubu.payments.v1 import payments_pb2
from msgspec import Meta, field

from console.compliance.cases.labels import RULES
from kibubu_client.currencies import Currency
from kibubu_shared.admin.money import plain
from kibubu_shared.process.config import ConfigError, Table, table_of
from kibubu_shared.process.settings import between

SAMPLE_PROFILE = (Path(__file__).parent / "sample_profile.toml").read_bytes()
DEFAULT_CODE = "default"
PAYMENT_KINDS = {
    number: name.removeprefix("PAYMENT_KIND_").lower() for name, number in payments_pb2.PaymentKind.items() if number
}
ID_KINDS = ("national_id", "passport", "alien_id", "refugee_id", "voter_card", "driving_licence")
_Text = Annotated[str, Meta(pattern=r"\A[^\x00-\x1f]{1,255}\Z", title="one line of 1 to 255 characters")]
_Table = dict[str, _Text]
_NOT_IN_XML = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff\ufffe\uffff]")
_NOT_IN_NAME = re.compile("[^A-Za-z0-9.'-]+")
_UNKNOWN = "Unknown"
_Child = Element | tuple[str, object]


class Codes(Table, frozen=True, forbid_unknown_fields=True):
    submission: _Text
    suspicious_report: _Text
    activity_report: _Text
    threshold_report: _Text
    male: _Text
    female: _Text
    signatory_role: _Text
    contact_type: _Text
    communication_type: _Text
    account_active: _Text
    account_frozen: _Text
    account_closed: _Text
    has_tax_number: _Text
    has_no_tax_number: _Text


class Profile(Table, frozen=True, forbid_unknown_fields=True):
    rentity_id: Annotated[int, between(1, (1 << 31) - 1)]
    institution_name: _Text
    institution_code: _Text
    branch: _Text
    country: _Text
    codes: Codes
    transmode: _Table
    funds: _Table
    account_types: _Table
    id_types: _Table
    indicators: _Table
    ascii_names: bool = True
    reporting_person: _Table = field(default_factory=dict)
    location: _Table = field(default_factory=dict)


def read_profile(content: bytes) -> Profile:
    """Return the validated profile. Raises ConfigError."""
    try:
        profile = table_of(tomllib.loads(content.decode("utf-8-sig")), Profile)
    except (UnicodeDecodeError, tomllib.TOMLDecodeError, RecursionError) as error:
        raise ConfigError(f"must be a TOML file in UTF-8: {error}") from error
    keys: dict[str, Collection[str]] = {
        "transmode": PAYMENT_KINDS.values(), "funds": PAYMENT_KINDS.values(), "id_types": ID_KINDS,
        "account_types": ("customer", "till", "paybill", "agent"), "indicators": RULES,
    }  # fmt: skip
    for name, known in keys.items():
        if DEFAULT_CODE not in (table := getattr(profile, name)):
            raise ConfigError(f"{name}.{DEFAULT_CODE}: missing")
        if unknown := sorted(table.keys() - {DEFAULT_CODE, *known}):
            raise ConfigError(f"{name}.{unknown[0]}: unknown; there are {', '.join(known)}")
    for name in ("reporting_person", "location"):
        if odd := [tag for tag in getattr(profile, name) if not (tag.isascii() and tag.isidentifier())]:
            raise ConfigError(f"{name}.{odd[0]}: must be the name of an XML element")
    return profile


def code_in(table: dict[str, str], key: str) -> str:
    return table.get(key, table[DEFAULT_CODE])


class OwnAccount(NamedTuple):
    kind: str  # a key of the profile's account_types
    status_code: str
    opened_ns: int
    balance_minor: int


class Party(NamedTuple):
    account: int  # 0 for somebody without an account here
    number: str  # a phone, till, paybill, agent or bank account number
    name: str
    institution: str = ""  # empty for the operator
    own: OwnAccount | None = None  # set for the subject's accounts


class Transaction(NamedTuple):
    receipt: str
    kind: str  # a key of the profile's transmode and funds
    description: str
    time_ns: int
    amount_minor: int
    payer: Party
    payee: Party


@dataclass(frozen=True, slots=True)
class Report:
    profile: Profile
    code: str
    reference: str
    currency: Currency
    now_ns: int
    values: Mapping[str, str]  # by the names of draft.FIELDS
    phones: Sequence[str]
    subject: Party
    transactions: Sequence[Transaction]
    rules: Sequence[str]


def _element(tag: str, *children: _Child) -> Element:
    parent = Element(tag)
    for child in children:
        if isinstance(child, tuple):
            ElementTree.SubElement(parent, child[0]).text = _NOT_IN_XML.sub(" ", str(child[1])).strip()
        else:
            parent.append(child)
    return parent


def build(report: Report) -> Element:
    """Return the report's tree. A report without payments describes the subject's account as an activity."""
    profile, values = report.profile, report.values
    body = [_transaction(report, one) for one in report.transactions]
    if not body:
        party = _element("report_party", _account(report, "account", report.subject), ("reason", values["narrative"]))
        body = [_element("activity", _element("report_parties", party))]
    of_rules = [code_in(profile.indicators, rule) for rule in report.rules]
    indicators = values["indicators"].replace(",", " ").split() or of_rules
    return _element(
        "report",
        ("rentity_id", profile.rentity_id),
        ("submission_code", profile.codes.submission),
        ("report_code", report.code),
        ("entity_reference", report.reference),
        ("submission_date", _time(report, report.now_ns)),
        ("currency_code_local", report.currency.letters),
        _element("reporting_person", *profile.reporting_person.items()),
        _element("location", *profile.location.items()),
        ("reason", values["narrative"]),
        ("action", values["action"]),
        *body,
        _element("report_indicators", *(("indicator", code) for code in dict.fromkeys(indicators))),
    )


def _transaction(report: Report, transaction: Transaction) -> Element:
    profile = report.profile
    sides = (
        _element(
            f"t_{side}_my_client" if party.own else f"t_{side}",
            (f"{side}_funds_code", code_in(profile.funds, transaction.kind)),
            _account(report, f"{side}_account", party),
            (f"{side}_country", profile.country),
        )
        for side, party in (("from", transaction.payer), ("to", transaction.payee))
    )
    return _element(
        "transaction",
        ("transactionnumber", transaction.receipt),
        ("transaction_location", profile.branch),
        ("transaction_description", transaction.description),
        ("date_transaction", _time(report, transaction.time_ns)),
        ("transmode_code", code_in(profile.transmode, transaction.kind)),
        ("transmode_comment", "-"),  # some schemas require exactly one character
        ("amount_local", plain(transaction.amount_minor, report.currency)),
        *sides,
    )


def _account(report: Report, tag: str, party: Party) -> Element:
    profile, own, name = report.profile, party.own, _name(report, party.name) or _UNKNOWN
    institution = [
        ("institution_name", party.institution or profile.institution_name),
        ("institution_code", party.institution[:50] or profile.institution_code),
    ]
    numbers = ("account", party.number), ("currency_code", report.currency.letters if own else "")
    holder = ("account_name", name), ("client_number", party.account or "")
    if own is None:
        return _element(tag, *institution, *numbers, *holder)
    return _element(
        tag,
        *institution,
        ("non_bank_institution", "true"),
        ("branch", profile.branch),
        *numbers,
        *holder,
        ("personal_account_type", code_in(profile.account_types, own.kind)),
        _element("signatory", _person(report), ("role", profile.codes.signatory_role)),
        ("opened", _time(report, own.opened_ns)),
        ("balance", plain(own.balance_minor, report.currency)),
        ("date_balance", _time(report, report.now_ns)),
        ("status_code", own.status_code),
        ("beneficiary", name[:50]),
    )


def _person(report: Report) -> Element:
    values, codes = report.values, report.profile.codes

    def day(name: str) -> str:
        return values[name] and f"{values[name]}T00:00:00"

    phone_type = ("tph_contact_type", codes.contact_type), ("tph_communication_type", codes.communication_type)
    address = _element(
        "address", ("address_type", codes.contact_type), ("address", values["address"]), ("city", values["city"]),
        ("country_code", values["residence"]), ("state", values["state"]),
    )  # fmt: skip
    return _element(
        "t_person",
        ("gender", {"male": codes.male, "female": codes.female}.get(values["gender"], "")),
        *((tag, _name(report, values[tag])) for tag in ("first_name", "middle_name", "last_name")),
        ("birthdate", day("birthdate")),
        ("id_number", values["id_number"]),
        ("nationality1", values["nationality1"]),
        ("residence", values["residence"]),
        _element("phones", *(_element("phone", *phone_type, ("tph_number", number)) for number in report.phones)),
        _element("addresses", *([address] if values["address"] or values["city"] or values["state"] else [])),
        ("occupation", values["occupation"]),
        _element(
            "identification",
            ("type", code_in(report.profile.id_types, values["id_kind"])),
            ("number", values["id_number"]),
            ("issue_date", day("issue_date")),
            ("expiry_date", day("expiry_date")),
            ("issue_country", values["issue_country"]),
        ),
        ("tax_number", values["tax_number"]),
        ("tax_reg_number", codes.has_tax_number if values["tax_number"] else codes.has_no_tax_number),
    )


def _name(report: Report, name: str) -> str:
    return _NOT_IN_NAME.sub(" ", anyascii(name)).strip() if report.profile.ascii_names else name


def _time(report: Report, time_ns: int) -> str:
    return f"{report.currency.clock.local(time_ns):%Y-%m-%dT%H:%M:%S}"


def serialised(report: Element) -> bytes:
    ElementTree.indent(report)
    content: bytes = ElementTree.tostring(report, encoding="utf-8", xml_declaration=True)
    return content


def without_holder(content: bytes, account: int, *, with_free_text: bool) -> bytes:
    """Return a stored report without an account holder's details and, if asked, without the officer's own words.

    If the schema had no client numbers, the report does not identify the holder, so all parties lose their details.
    """
    report = ElementTree.fromstring(content)
    has_numbers = report.find(".//client_number") is not None
    for parent in list(report.iter()):
        personal = {"reason", "action"} if with_free_text else set()
        if not has_numbers or parent.findtext("client_number") == str(account):
            personal |= {"account_name", "signatory", "beneficiary"}
        parent[:] = [child for child in parent if child.tag not in personal]
    return serialised(report)
