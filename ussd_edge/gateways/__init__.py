"""This package implements the wire formats of USSD gateways."""

from __future__ import annotations

from ussd_edge.gateways import africastalking, aggregators, mobile_networks, smpp

GATEWAYS = {
    gateway.name: gateway
    for gateway in (
        africastalking.GATEWAY,
        mobile_networks.SAFARICOM,
        aggregators.HUBTEL,
        aggregators.ARKESEL,
        aggregators.NALO,
        mobile_networks.MTN,
        aggregators.INFOBIP,
        mobile_networks.AIRTEL,
        aggregators.KORBA,
        smpp.GATEWAY,
    )
}
