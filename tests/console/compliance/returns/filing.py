"""Moves an office's clocks, and reads the workbooks that it serves."""

import io
from datetime import datetime

import openpyxl

from console.index import tables
from kibubu_client.country_clock import clock_of


def local_ns(local_time):
    return clock_of("KES").timestamp_ns(datetime.fromisoformat(local_time))


def go_to(office, local_time, later_ns=0):
    """Set the ledger's and the console's clock. The ledger begins on 24 November 2026."""
    town, now_ns = office.bank.town, local_ns(local_time) + later_ns
    office.served.now_ns = town.now_ns = now_ns
    town.pass_time(office.bank.leader, 0)


def index_until_now(office):
    office.index()
    with office.served.parts.index.writing() as db:
        db.execute(tables.cursor.update().values(as_of_ns=office.served.now_ns))


def workbook(client, path, **query):
    text = client.get(path, **query)
    assert client.last.status_code == 200, text
    return openpyxl.load_workbook(io.BytesIO(client.last.content))


def monthly(client, month, **query):
    """Return the return's rows, by sheet and by their first cell."""
    return {
        sheet.title: {row[0]: [one for one in row[1:] if one is not None] for row in list(sheet.values)[3:]}
        for sheet in workbook(client, "/returns/monthly", month=month, **query)
    }
