"""Tests the pages that handle a node's INVALID_ARGUMENT themselves."""

from types import SimpleNamespace

import grpc
from kibubu.config.v1 import config_pb2

from console.web.context import RequestContext
from kibubu_shared.admin.calls import Caller


class InvalidArgumentError(grpc.RpcError):
    def code(self):
        return grpc.StatusCode.INVALID_ARGUMENT

    def details(self):
        return self.args[0]

    def trailing_metadata(self):
        return ()


def reject_calls(monkeypatch, details):
    """Fail every call at the channel, so that the pages get the exception that the real Caller raises."""

    def call(*_, **__):
        raise InvalidArgumentError(details)

    monkeypatch.setattr(Caller, "channel", lambda *_: SimpleNamespace(unary_unary=lambda *_: call))


def test_a_name_that_looks_like_a_receipt_is_searched_as_a_name(served, invite, monkeypatch):
    client = invite(served, "neema", "care").begin().client
    reject_calls(monkeypatch, "receipt: must be ten letters and digits")
    page = client.get("/search", q="Nakhumicha")
    assert (client.last.status_code, "rejected" in page) == (200, False)


def test_a_rejected_table_of_tiers_names_the_line(served, invite, monkeypatch):
    client, ask = invite(served, "fatuma", "finance").begin().client, RequestContext.ask
    reads = {
        config_pb2.GetTariffRequest: config_pb2.GetTariffResponse(),
        config_pb2.GetDocumentRequest: config_pb2.GetDocumentResponse(),
    }
    monkeypatch.setattr(RequestContext, "ask", lambda ctx, request: reads.get(type(request)) or ask(ctx, request))
    reject_calls(monkeypatch, "tier[0].day: is too small")
    table = b"number,name,currency,day\n1,Basic,KES,500\n"
    page = client.post("/prices/file", files={"file": ("tiers.csv", table)}, kind="tiers")
    assert "line 2, tier[0].day: is too small" in page
