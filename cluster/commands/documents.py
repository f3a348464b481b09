"""Defines `kibubu tariff` and `kibubu document`, which manage the configuration stored in the ledger."""

from __future__ import annotations

import re
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.imports import table_format_options
from cluster.commands.lazy import calls, config_pb2, documents, initial_data, proposals
from cluster.commands.shared_options import AS, AUTHOR, EXISTING_FILE, IN_CURRENCY, caller_as, combined, utc_ns
from cluster.errors import refused
from cluster.output import fields_of
from kibubu_client.currencies import CURRENCIES, Currency
from kibubu_client.errors import KibubuError
from kibubu_client.taxes import fee_text
from kibubu_shared.admin import money
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import AmountError, parse_amount_minor
from kibubu_shared.admin.vocabulary import COMMAND_DONE, COMMAND_WAITS, AccountKind
from kibubu_shared.tables.problems import TableError

if TYPE_CHECKING:
    from rich.table import Table

    from kibubu_shared.tables.table import ReadOptions

_DAY = click.DateTime(["%Y-%m-%d", "%Y-%m-%dT%H:%M:%S"])
_AT = click.option("--at", "at", type=_DAY, help="Use the tariff in force at this time (UTC), such as 2027-01-01.")
YES = click.option("--yes", is_flag=True, help="Show the changes without asking for confirmation.")
ACCEPT_UNUSUAL = click.option(
    "--accept-unusual", is_flag=True,
    help="Accept a change that looks like a mistake, such as a removed price or a rate that moves by more "
    "than 10 %.",
)  # fmt: skip


_PUT_OPTIONS = combined(AUTHOR, AS, YES, ACCEPT_UNUSUAL, table_format_options)


def _put(
    kind: str, key: str, file: Path, saved: ReadOptions, author: str, person: str, *, yes: bool, accept_unusual: bool
) -> None:
    from kibubu_shared.admin.tables.documents import read_document

    with caller_as(person, TableError) as caller:
        brought = read_document(kind, file, saved)
        request = config_pb2.PutDocumentRequest(
            request_id=new_id(), kind=kind, key=key, body=brought.body, author=author or person,
            accept_unusual=accept_unusual,
        )  # fmt: skip
        try:
            if yes or documents.is_interactive():
                documents.confirm_preview(caller, request, yes=yes)
            answer = calls.ask_leader(caller, request)
        except KibubuError as error:
            raise click.ClickException(brought.with_lines(str(error))) from error
    if author and answer.author not in ("", author):
        click.echo(
            f"the ledger records {answer.author}, the name in the certificate, and not {author}: see --as", err=True
        )
    if answer.status == COMMAND_WAITS:
        output.result(proposals.pending_report(f"{kind} {answer.key}", answer.proposal_id))
        return
    if answer.status not in COMMAND_DONE:
        raise refused(answer.status_name)
    output.result(documents.result_line(kind, answer), kind=kind, **fields_of(answer))


@click.group()
def tariff() -> None:
    """Load, show and quote tariffs."""


@tariff.command(short_help="Load a tariff from a file.")
@click.argument("file", type=EXISTING_FILE)
@_PUT_OPTIONS
def load(**options: Any) -> None:
    """Load the tariff in FILE (TOML or a table).

    It takes effect on its effective_date; until then the old one applies. Open the account of a new tax first, with
    `kibubu tariff open-tax`.
    """
    _put("tariff", "", **options)


@tariff.command("open-tax")
@click.argument("account")
@click.argument("name")
@IN_CURRENCY
@AS
def open_tax(account: str, name: str, currency: str, person: str) -> None:
    """Open the account that receives a tax.

    ACCOUNT is the tax's account in the tariff, such as tax-vat. NAME appears in the books.
    """
    handle, ledger = f"{currency}/{account}", CURRENCIES[currency].number
    with caller_as(person, initial_data.SeedError) as caller:
        if not re.fullmatch("tax-[a-z0-9-]{1,20}", account):
            raise click.BadParameter('must be "tax-" and 1 to 20 of a-z, 0-9 and -', param_hint="ACCOUNT")
        number = initial_data.look_up(caller, [("system", handle)], ledger)[0].account_number
        if is_new := not number:
            wanted = initial_data.FirstAccount(name, "system", handle, AccountKind.EXCISE_DUTY, ledger=ledger)
            number = initial_data.create_accounts(caller, [wanted])[handle]
    text = f"Opened {name} (system:{handle})" if is_new else f"system:{handle} exists already, and was not changed"
    output.result(text, status="ok", currency=currency, account_number=number)


@tariff.command("show")
@IN_CURRENCY
@_AT
def show_tariff(currency: str, at: datetime | None) -> None:
    """Show the fee of each kind of payment."""
    with caller_as(OPERATOR) as caller:
        found = calls.ask_leader(caller, config_pb2.GetTariffRequest(currency=currency, time_ns=utc_ns(at)))
    if not found.found:
        raise click.ClickException(f"no tariff in {currency} is in force at that time")
    excise = "" if found.taxes else f", excise {found.excise_percent} %"
    title = f"{found.name}, {found.tariff_version}{excise}: {found.source}"
    output.result(title, **fields_of(found, "found") | {"currency": currency})
    for tax in found.taxes:
        output.result(_tax_line(tax, CURRENCIES[currency]))
    for priced in found.tables:
        output.result(_priced(priced, CURRENCIES[currency], is_flat=money.is_flat(found, priced)))


def _tax_line(tax: config_pb2.TariffTax, currency: Currency) -> str:
    base = f"{'included in' if tax.is_included else 'added to'} the {'amount' if tax.is_on_amount else 'fee'}"
    rates = "; ".join(money.tax_rates(tax.table, currency)) + _rounding(tax.table, currency)
    return f"tax {tax.name}: {rates}, paid into {tax.account}, {base} of {', '.join(tax.kinds) or 'every kind'}"


def _rounding(priced: config_pb2.TariffTable, currency: Currency) -> str:
    way = priced.rounding.replace("_", " ")
    return f", rounded {way} to {currency.plain(priced.round_to_minor)}" if money.has_rate(priced) else ""


def _priced(priced: config_pb2.TariffTable, currency: Currency, *, is_flat: bool) -> Table:
    from rich.table import Table

    fees = ["commission"] if priced.is_commission else ["payer's fee", "payee's fee"]
    terms = _rounding(priced, currency) + (f", may be stopped for {priced.stop_s} s" if priced.stop_s else "")
    if not is_flat and 0 < priced.customer_percent < 100:
        terms += f", the payer bears {priced.customer_percent}%"
    table = Table(title=f"{priced.kind}, {currency.letters}{terms}", title_justify="left")
    for title in ("above", "up to", *(fees if is_flat else ["price", *(f"highest {one}" for one in fees)])):
        table.add_column(title, justify="right", overflow="fold")
    above = f"from {currency.plain(priced.minimum_minor)}"
    for band in priced.bands:
        upto, *cells = map(currency.plain, (band.upto_minor, band.payer_fee_minor, band.payee_fee_minor))
        price = [] if is_flat else [money.price_text(band.price, currency)]
        table.add_row(above, upto, *price, *cells[: len(fees)])
        above = upto
    return table


@tariff.command()
@click.argument("kind")
@click.argument("amount")
@IN_CURRENCY
@_AT
def quote(kind: str, amount: str, currency: str, at: datetime | None) -> None:
    """Quote the fee of a payment.

    KIND is the kind of payment, such as send_money, pay_bill or cash_out.
    """
    money = CURRENCIES[currency]
    try:
        amount_minor = parse_amount_minor(amount, money)
    except AmountError as error:
        raise click.ClickException(f"AMOUNT: {error}") from error
    request = config_pb2.QuoteTariffRequest(kind=kind, currency=currency, amount_minor=amount_minor, time_ns=utc_ns(at))
    with caller_as(OPERATOR) as caller:
        found = calls.ask_leader(caller, request)
    if not found.found:
        raise click.ClickException(
            f"{kind} of {currency} {amount}: the tariff has no price for this payment at that time"
        )
    title = f"{kind} of {currency} {money.plain(amount_minor)} by tariff {found.tariff_version}:"
    output.result(title, kind=kind, currency=currency, amount_minor=amount_minor, **fields_of(found, "found"))
    for party, fee_minor, excise_minor, taxes in (
        ("payer", found.payer_fee_minor, found.payer_excise_minor, found.taxes),
        ("payee", found.payee_fee_minor, found.payee_excise_minor, found.payee_taxes),
    ):
        excise = "" if found.taxes or found.payee_taxes else f", of it excise {money.plain(excise_minor)}"
        output.result(f"  {party}'s fee {fee_text(fee_minor, taxes, money)}{excise}")
    output.result(f"  commission  {money.plain(found.commission_minor)}")


@click.group()
def document() -> None:
    """Manage the configuration documents in the ledger.

    Documents hold tariffs, KYC tiers, exchange rates and the other configuration that all nodes share.
    """


@document.command()
@click.argument("kind")
@click.argument("file", type=EXISTING_FILE)
@click.option("--key", default="", help="The document's key, if the file does not determine it.")
@_PUT_OPTIONS
def put(**options: Any) -> None:
    """Store or propose a new version of a document.

    The new version comes from FILE, and older versions stay. Where maker-checker applies, it is proposed."""
    _put(**options)


@document.command("show")
@click.argument("kind")
@click.argument("key")
@click.option("--version", type=click.IntRange(1), default=None, help="Print this version instead of the current one.")
def show_document(kind: str, key: str, version: int | None) -> None:
    """Print a document."""
    request = config_pb2.GetDocumentRequest(kind=kind, key=key, version=version or 0)
    with caller_as(OPERATOR) as caller:
        found = calls.ask_leader(caller, request)
    if not found.found:
        raise click.ClickException(f"there is no {kind} {key}" + (f" version {version}" if version else ""))
    body = found.document.body.decode(errors="replace")
    output.result(**fields_of(found.document, "body"), body=body)
    if not output.is_json():
        click.echo(body, nl=False)


@document.command("list")
@click.argument("kind")
@click.argument("key", default="")
def list_documents(kind: str, key: str) -> None:
    """List documents or their versions.

    This lists the current documents of KIND or, with KEY, all versions of one document.
    """
    from rich.table import Table

    table = Table(title=f"{kind} {key}".strip(), title_justify="left")
    for title in ("key", "version", "bytes", "position", "since (UTC)", "author"):
        table.add_column(title, justify="right" if title in ("version", "bytes", "position") else "left")
    with caller_as(OPERATOR) as caller:
        found = list(calls.all_items(caller, config_pb2.ListDocumentsRequest(kind=kind, key=key), "documents"))
    for one in found:
        cells = (one.version, one.body_bytes, one.position)
        table.add_row(one.key, *map(str, cells), output.utc(one.timestamp_ns), one.author)
    output.result(table, documents=[fields_of(one, "body") for one in found])
