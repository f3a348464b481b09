"""The text that each gateway is given."""

from __future__ import annotations

from ussd_edge.sms.interface import Sms

TEXT = "SG632NMUAB Confirmed. Ksh500.00 sent to JOHN DOE 0712345678 on 6/7/24 at 5:03 PM."
SMS = Sms("7.0.payer", "254712000001", TEXT, 1)
