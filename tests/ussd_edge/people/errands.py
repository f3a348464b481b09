"""What people want, in the words that they look for. `{name}` in an answer is something that the person has on a slip
of paper (circumstances.py)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

OTIENO, NOBODY, NAKATO = "0712000002", "0712000099", "+256772000001"
TILL, PAYBILL, AGENT, OTHER_AGENT = "123456", "888880", "20001", "20002"
AMOUNT, AMOUNT_SHOWN, AMOUNT_MINOR = "1200", "1,200.00", 120_000
ASKS_AMOUNT, ASKS_NUMBER = "Enter amount in {currency}", "Enter phone number"


@dataclass(frozen=True)
class Errand:
    items: tuple[str, ...]  # the lines to choose, outermost first
    done: tuple[str, ...]  # any of these sentences says so
    answers: Mapping[str, str] = field(default_factory=dict)  # by prompt
    payee: str | None = None  # the number that is looked for above the PIN; "" = it has none, None = nothing is paid
    listed: str = ""  # the line of a list to choose
    habit: tuple[str, ...] = ()  # what a thumb types before the PIN, without looking
    errs: bool = False  # that has a wrong amount, which is typed at the first dial only
    needs: str = "customer"  # one of circumstances.py
    stops: bool = False
    sets_pin: bool = False
    mpesa_inputs: int = 0  # of the same journey, by public guides; 0 = not known


_SENT, _PAID = ("Sent {amount} to {name}.", "{amount} goes to {name} in {seconds} s."), ("Paid {amount} to {name}.",)
_WENT_BACK, _CHANGED = ("{amount} was returned to {name}.",), ("Your PIN has been changed.",)
# Who missed the welcome and finds a customer's menu tries the PIN on the balance.
_OPENED = ("Your account is open. Keep your PIN secret. Deposit cash at any agent.", "Your balance is {balance}.")
_ID = {
    "Enter full name as on the ID": "Zawadi Mwangi", "Enter ID number": "{id}", "Enter your ID number": "{id}",
    "Enter date of birth, e.g. 31121990": "01021985",
}  # fmt: skip
_SEND = Errand(("Send money",), _SENT, {ASKS_NUMBER: OTIENO}, OTIENO, habit=("1", OTIENO, AMOUNT))
_BILL = Errand(
    ("Pay bill",), ("Paid {amount} to {name} for {reference}.",),
    {"Enter business number": PAYBILL, "Enter till number": PAYBILL, "Enter account number (without *)": "ACC9"},
    PAYBILL,
)  # fmt: skip
_AIRTIME = ("You bought {amount} airtime for {name}.",)
_VOUCHER = Errand(
    ("Send a voucher",),
    (
        "Voucher {amount} for {name}. Withdrawal code {secret}. Tell only the recipient.",
        "Voucher of {amount} sent to {name}. Its withdrawal code is under {voucher_menu}.",
    ),
    {ASKS_NUMBER: NOBODY}, NOBODY,
)  # fmt: skip
_ABROAD = Errand(
    ("Send abroad",), ("Sent {amount} to {name}, who gets {gets}.",),
    {ASKS_NUMBER: NAKATO, "Enter number abroad with its country code": NAKATO},
    NAKATO,
)  # fmt: skip
_MISTAKE = ("My account", "Sent by mistake?")

ERRANDS = {
    "send": replace(_SEND, mpesa_inputs=5),
    "send to the last payee": replace(_SEND, listed=OTIENO, habit=("1", "1", AMOUNT), needs="has_sent"),
    "send too much first": replace(_SEND, habit=("1", OTIENO, "999999"), errs=True),
    "send more than there is first": replace(_SEND, habit=("1", OTIENO, "9999"), errs=True),
    "send with a temporary PIN": replace(_SEND, habit=(), needs="temporary_pin"),
    "send and be asked": replace(_SEND, needs="suspected"),
    "send and be checked": replace(
        _SEND, done=("Your payment is being checked. The money is on hold. You will get an SMS.",), needs="held"
    ),
    "send and stop": replace(_SEND, habit=(), stops=True),
    "pay again": Errand(("Pay again",), _SENT, {}, OTIENO, AMOUNT_SHOWN, ("13", "1"), needs="has_sent"),
    "till": Errand(("Pay till",), _PAID, {"Enter till number": TILL}, TILL, habit=("2", TILL, AMOUNT), mpesa_inputs=6),
    "bill": replace(_BILL, habit=("3", PAYBILL, "ACC9", AMOUNT), mpesa_inputs=7),
    "bill as a till": replace(_BILL, habit=("2", PAYBILL, AMOUNT)),
    "saved bill": replace(_BILL, listed="ACC9", habit=("3", "1", AMOUNT), needs="has_bill"),
    "own airtime": Errand(("Buy airtime", "My number"), _AIRTIME, {}, "{own}", habit=("4", "1", AMOUNT)),
    "airtime": Errand(("Buy airtime", "Other number"), _AIRTIME, {ASKS_NUMBER: OTIENO}, OTIENO),
    "withdraw": Errand(
        ("Withdraw cash",), ("Collect {amount} in cash from {name}.", "You withdrew {amount} from {name}."),
        {"Enter agent number": AGENT}, AGENT, habit=("7", AGENT, AMOUNT), mpesa_inputs=6,
    ),
    "voucher": replace(_VOUCHER, habit=("8", NOBODY, AMOUNT)),
    "voucher instead": replace(
        _VOUCHER, items=("Send money", "Send as voucher, fee {fee}"), habit=("1", NOBODY, AMOUNT, "1"), mpesa_inputs=5
    ),
    "abroad": replace(_ABROAD, habit=("12", NAKATO, AMOUNT)),
    "abroad instead": replace(_ABROAD, items=("Send money",), habit=("1", NAKATO, AMOUNT)),
    "pay a request": Errand(("My account", "Pay a request"), _PAID, {}, TILL, AMOUNT_SHOWN, needs="is_asked_to_pay"),
    "ask back": Errand(
        _MISTAKE,
        (
            "Reversal requested. {amount} is on hold in {name}'s account. You will get an SMS by {day}.",
            "Reversal requested. The money is on hold until the recipient agrees or we decide.",
        ),
        {}, OTIENO, AMOUNT_SHOWN, needs="has_sent",
    ),
    "give back": Errand((*_MISTAKE, "Return the money"), _WENT_BACK, {}, OTIENO, AMOUNT_SHOWN, needs="is_asked_back"),
    "deposit": Errand(
        ("Agent", "Deposit cash"), ("Deposited {amount} for {name}.",), {ASKS_NUMBER: OTIENO}, OTIENO,
        habit=("10", "1", OTIENO, AMOUNT), needs="agent",
    ),
    "float": Errand(
        ("Agent", "Send float"), ("Float {amount} sent to {name}.",), {"Enter agent number": OTHER_AGENT},
        OTHER_AGENT, needs="agent",
    ),
    "pay out a voucher": Errand(
        ("Agent", "Pay out a voucher"), ("Hand out {amount} in cash.", "Voucher {original} of {amount} was accepted."),
        {"Enter receipt number": "{receipt}", "Enter withdrawal code": "{secret}",
         "Enter the recipient's phone number": NOBODY}, "", needs="is_shown_voucher",
    ),
    "pay a customer": Errand(
        ("Business", "Pay a customer"), _PAID, {ASKS_NUMBER: OTIENO}, OTIENO, habit=("11", "1", OTIENO, AMOUNT),
        needs="shop",
    ),
    "refund": Errand(
        ("Business", "Refund a payment"), _WENT_BACK, {"Enter receipt number": "{receipt}"}, OTIENO, needs="has_sold"
    ),
    "balance": Errand(("Check balance",), ("Your balance is {balance}.",), habit=("5",), mpesa_inputs=3),
    "last payments": Errand(
        ("My account", "Mini statement"), ("Balance {balance}.",), habit=("9", "1"), mpesa_inputs=4
    ),
    "voucher secret": Errand(
        ("My account", "Withdrawal code"), ("Share each code only with its recipient.",), needs="has_voucher"
    ),
    "keep it": Errand(
        (*_MISTAKE, "No, it is mine"),
        ("You disputed the reversal. The money stays on hold. You will get an SMS by {day}.",),
        listed=AMOUNT_SHOWN, needs="is_asked_back",
    ),
    "refuse a request": Errand(
        ("My account", "Decline a request"),
        ("Request declined. Nothing was paid.", "You have no payment requests."),
        listed=AMOUNT_SHOWN, needs="is_asked_to_pay",
    ),
    "remove a bill": Errand(
        ("My account", "Remove a saved bill"), ("The saved bill was removed.", "You have no saved bills."),
        listed="ACC9", needs="has_bill",
    ),
    "ask for payment": Errand(
        ("Business", "Request payment"), ("Payment request sent to the customer.",), {ASKS_NUMBER: "{other}"},
        needs="has_debtor",
    ),
    "lock": Errand(
        ("Report lost phone",),
        (
            "The account is blocked. Nothing can be paid from it. {care}",
            "The account is already blocked. Nothing can be paid from it. {care}",
        ),
        {"Enter the number of YOUR lost phone": "{other}"}, needs="has_lost_phone",
    ),
    "change PIN": Errand(  # who is told that the new PIN is the old one has changed it before
        ("My account", "Change PIN"), (*_CHANGED, "The new PIN must differ from the old one."), sets_pin=True,
        mpesa_inputs=5,
    ),
    "Forgot PIN": Errand(("My account", "Forgot PIN"), _CHANGED, _ID, needs="has_waited", sets_pin=True),
    "register": Errand(
        ("Agent", "Register a customer", "National ID"),
        ("Registered. Ask {number} to dial {brand} and set a PIN with their ID number before depositing.",),
        {"Enter the customer's phone number": "{other}", **_ID}, needs="agent",
    ),
    "first PIN": Errand(("Check balance",), _OPENED, _ID, needs="registered", sets_pin=True),
    "open an account": Errand(
        ("Check balance", "Register", "National ID"), _OPENED, _ID, needs="stranger", sets_pin=True
    ),
}  # fmt: skip
