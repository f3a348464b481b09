"""A Kenyan tariff with percentages and every sort of tax. Sending KES 1,000 costs 11.00 + 1.76 VAT + 15.00 levy."""

from node.ledger.columns import AccountKind

TAXED = """
currency = "KES"
ledger = 404
effective_date = 2023-07-29
utc_offset_minutes = 180
send_money = { stop_s = 0, bands = [[1, 500, 0], { to = 250000, fixed = 1, percent = 1, cap = 75 }] }
pay_till = { bearer = "business", rounding = "down", bands = [{ to = 250000, percent = "0.55", cap = 200 }] }
pay_bill = { bearer = "shared", customer_percent = 50, bands = [{ to = 250000, percent = "2.2", minimum = 1 }] }
cash_out = { rounding = "up", round_to = 5, bands = [{ from = 50, to = 250000, percent = "1.25" }] }
commission.cash_out.bands = [{ from = 100, to = 5000, percent = "0.4", minimum = 2, cap = 30 }]
buy_airtime.bands = [{ to = 10000, percent = "1.1" }]
bulk_payout.bands = [{ to = 250000, percent = "1.1" }]
taxes = [
    { name = "Duty", account = "excise", on = "fee", included = true, percent = 10 },
    { name = "VAT", account = "tax-vat", on = "fee", included = false, percent = 16 },
    { name = "Levy", account = "tax-levy", on = "amount", included = false, kinds = [
        "send_money", "cash_out", "buy_airtime", "bulk_payout",
    ], bands = [{ from = 101, to = 2500, percent = "1.5" }, [2501, 5000, 40]] },
    { name = "Retenue à la source", account = "tax-levy", on = "amount", included = true, percent = 2, kinds = [
        "pay_till", "pay_bill",
    ] },
]
"""


def open_tax_accounts(node):
    return [node.account("system", f"KES/tax-{name}", kind=AccountKind.EXCISE_DUTY) for name in ("vat", "levy")]


def named(taxes):
    return [(tax.name, tax.amount_minor) for tax in taxes]
