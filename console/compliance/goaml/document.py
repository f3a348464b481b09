"""This module builds a report's XML, with its elements in the order of goAML's schema 5.

The subject's accounts are reported as the operator's own clients, with their holder's details. Every other party is
reported by account number and name. An element without a value is left empty here, so that the check against the
schema can name it if it is required.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple
from xml.etree import ElementTree
from xml.etree.ElementTree import Element

from anyascii import anyascii

from console.compliance.goaml.profile import Profile, code_in
from kibubu_client.currencies import Currency
from kibubu_shared.admin.money import plain

_NOT_IN_XML = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff\ufffe\uffff]")
_NOT_IN_NAME = re.compile("[^A-Za-z0-9.'-]+")
_UNKNOWN = "Unknown"
_Child = Element | tuple[str, object]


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
    indicators = values["indicators"].replace(",", " ").split() or [
        code_in(profile.indicators, rule) for rule in report.rules
    ]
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
