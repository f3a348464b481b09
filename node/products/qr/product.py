"""Declares the QR payments product."""

from __future__ import annotations

from kibubu.qr.v1 import qr_pb2_grpc

from node.products.qr import terms
from node.products.qr.servicer import QrServicer
from node.service.payments.holdings import Holdings
from node.service.product import Product, Service, Setting
from node.service.rpc.roles import ALL_METHODS, BUSINESS, OPERATIONS

PRODUCT = Product(
    holdings=Holdings(none_because="a code belongs to a business, and reserves nothing"),
    settings=[Setting(terms.QR.name, terms.TERMS.check_document, terms.describe_change)],
    services=[Service(qr_pb2_grpc.add_QrServiceServicer_to_server, QrServicer)],
    permissions={"kibubu.qr.v1.QrService": {ALL_METHODS: {"operator", "api"}, "GetQrCode": {BUSINESS, OPERATIONS}}},
    is_offered=lambda view, currency: terms.terms_now(view, currency) is not None,
)
