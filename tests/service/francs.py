"""Adds CFA francs to every Town, with Senegalese phone numbers by default."""

from node.payments.tariffs import DatedTariffs, tariff_of
from tests.service import town

XOF = 952


def add_francs(monkeypatch, phones="22177{:07}"):
    def with_francs(path, usual=town.tariffs):
        body = path.read_bytes().replace(b'"KES"', b'"XOF"').replace(b"ledger = 404", b"ledger = 952")
        return DatedTariffs.of([*usual(path).dated, tariff_of(body, "francs")])

    monkeypatch.setattr(town, "tariffs", with_francs)
    for table, value in ((town.CURRENCY, "XOF"), (town.MINOR, 1), (town._PHONES, phones)):
        monkeypatch.setitem(table, XOF, value)
