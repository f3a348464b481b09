"""Two equal towns that get the same calls: in one every payment goes through the stages, in the other by column."""

from __future__ import annotations

import asyncio
import random
import zlib
from collections import Counter
from pathlib import Path

import numpy as np
from kibubu.payments.v1 import payments_pb2 as p
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.statuses import FraudDecision
from node.ledger.tiers import NS
from node.payments import pin as pin_rules
from node.products.overdraft.records import CONSENT, LIMIT, Consent, Limit
from node.service.accounts.sub_accounts import opening
from node.service.fraud.client import Scores
from node.service.fraud.rules import FraudRules, Listed, Rule
from node.service.limits import PAYMENTS_IN_SCORE_MAX
from node.service.payments.calls import response_of
from node.service.payments.pipeline import PaymentPipeline
from node.service.settings.protection import TERMS
from node.storage.tariff_files import SAMPLE_FOLDER
from tests.service.one_node import PIN, PIN_KEY, START_NS, raw
from tests.service.products.overdraft.lending import terms_for
from tests.service.products.savings.bank import document, offer, put_terms
from tests.service.taxed import TAXED, open_tax_accounts
from tests.service.town import CURRENCY, KES, MINOR, UGX, Party, Town

K = AccountKind
TIERS = b"""
[[tier]]
number = 1
name = "small"
currency = "KES"
utc_offset_minutes = 180
payment_minimum = 5
payment_maximum = 9000
day = 15000
balance_maximum = 70000
dormant_after_days = 2
"""
DEPOSITS = b"""
cash_in.bands = [{ to = 250000, percent = "0.5" }]
commission.cash_in.bands = [{ from = 100, to = 5000, percent = "0.2" }]
"""
EVERYDAY = {
    p.PAYMENT_KIND_SEND_MONEY: K.CUSTOMER, p.PAYMENT_KIND_PAY_TILL: K.TILL, p.PAYMENT_KIND_PAY_BILL: K.PAYBILL,
    p.PAYMENT_KIND_CASH_OUT: K.AGENT, p.PAYMENT_KIND_BUY_AIRTIME: K.CUSTOMER,
}  # fmt: skip
# In shillings: where bands of fees and of commissions end.
EDGES = (1, 5, 49, 50, 100, 101, 500, 1_000, 1_500, 2_500, 3_500, 5_000, 7_500, 10_000, 250_000)


class MoodyCheck:
    """In the sidecar's place. What it says follows from the features, so both towns hear the same only if they ask the
    same."""

    async def score(self, rows, meanwhile, ledgers=()):
        await asyncio.sleep(0)
        luck = np.array([zlib.crc32(row.tobytes()) for row in rows])
        if luck[0] % 23 == 0:
            return None
        meanwhile()
        decisions = np.full(len(rows), FraudDecision.ALLOW, np.uint8)
        decisions[luck % 41 == 0], decisions[luck % 43 == 0] = FraudDecision.HOLD, FraudDecision.REFUSE
        reasons = np.zeros((len(rows), 3), np.uint8)
        reasons[(luck % 41 == 0) | (luck % 47 == 0)] = 3, 1, 2
        probabilities = (luck % 1_000 / 999).astype(np.float32)
        return Scores(probabilities, reasons, decisions, 0xF00D_FEED, 0xFFFF_FFF1, (luck % 37 == 0).astype(np.uint8))


class PickyPayee:
    def __init__(self, account):
        self._account = account

    def may_ask(self, account):
        return account == self._account

    def is_needed(self, order):
        return self.may_ask(order.payee_account)

    async def accepts(self, order):
        return order.amount_minor % 3 > 0


class Twin:
    """Everything follows from the seed."""

    def __init__(self, folder: Path, seed: int, *, by_column: bool) -> None:
        folder.mkdir()
        self.rng = rng = random.Random(seed)
        prices = (SAMPLE_FOLDER / "kenya-2023-07-29.toml").read_bytes()
        prices = TAXED.encode() + DEPOSITS if seed % 3 == 2 else prices
        (folder / "prices").write_bytes(prices.replace(b"stop_s = 0", b"stop_s = %d" % rng.choice((0, 0, 15))))
        self.town = town = Town(folder / "ledger", folder / "prices")
        open_tax_accounts(town.node)
        town.document("tiers", "tiers", TIERS)
        kinds = [K.CUSTOMER] * 40 + [K.TILL, K.PAYBILL, K.AGENT] * 3
        self.people = [
            *town.parties(kinds, shillings=200_000), *town.parties(kinds[:20], shillings=60_000, tier=1),
            *town.parties(kinds[:4], shillings=300), *town.parties(kinds[25:], UGX, shillings=200_000),
        ]  # fmt: skip
        self.agents = town.parties([K.AGENT] * 12, shillings=200_000) + self.people[42:44]
        paybills = [one for one in self.people if one.kind is K.PAYBILL]
        for paybill, bearer in zip(paybills, (b"customer", b"business"), strict=False):
            town.document("biller", f"KES/paybill/{paybill.number}", b'bearer = "%s"' % bearer)
        self._offer_products(paybills[2])
        if seed in (4, 5):  # without and with scoring
            town.node.account("system", "KES/waits", kind=K.SUSPENSE)  # A node would open it with a random request ID.
            terms = b'currency = "KES"\neffective = 2020-01-01T00:00:00Z\nswap_allowance_minor = 9_000'
            town.document("protection", TERMS.check_document("", terms), terms)
        lists = [Listed(rng.choice(self.people).phone, rule, START_NS + 86_400 * NS) for rule in list(Rule)[:3]]
        rules = FraudRules(cap_minor=rng.choice((0, 900_000)), lists=tuple(lists[: rng.choice((0, 3))]))
        self.leader = leader = town.leader(airtime_waits=rng.random() < 0.5)
        leader.pipeline = self.pipeline = PaymentPipeline(
            leader.view, leader.admission, MoodyCheck() if seed % 4 else None, leader.metrics,
            unscored_allow_max_minor=100_000, rules=lambda: rules,
        )  # fmt: skip
        self.pipeline.fast_path_from = 1 if by_column else PAYMENTS_IN_SCORE_MAX + 1
        self.pipeline.payee_check = PickyPayee(next(one.account for one in self.people if one.kind is K.TILL))
        self.sent: list[p.MakePaymentRequest] = []
        self.ways: Counter[str] = Counter()

    def _offer_products(self, lender: Party) -> None:
        """Most customers have savings. The borrowers' limits, consents and balances vary."""
        rng, town, store = self.rng, self.town, self.town.node.store
        offer(town.node)
        put_terms(town.node, document() + b"tiers = [{ tier = 1, balance_max_minor = 200_000 }]")
        town.document("overdraft", *terms_for(lender.number))
        town.node.account("system", "KES/overdrafts", kind=K.DEBT, flags=0)
        self.borrowers = town.parties([K.CUSTOMER] * 24, shillings=40, tier=1)
        commands = [
            opening(store, one.account, K.SAVINGS, "Savings") for one in self.people[5:] if one.kind is K.CUSTOMER
        ]
        for one in self.borrowers:
            commands += [
                opening(store, one.account, K.DEBT, "Overdraft"),
                CONSENT.command(one.account, Consent(lender=lender.account, has_opted_in=rng.random() < 0.9)),
                LIMIT.command(one.account, Limit(lender=lender.account, limit_minor=rng.choice((9_000, 900_000)))),
            ]
        town.commands(commands)
        store.checkpoint(wait=True)
        self.people += self.borrowers[:6]

    async def wave(self) -> list[bytes]:
        """Something happens in the town, then a few calls come together. Returns the responses."""
        self._happen()
        calls = [[self._request() for _ in range(self.rng.choice((1, 8, 30)))] for _ in range(self.rng.randint(1, 3))]
        asked = [[(one, one.payment) for one in call] for call in calls]
        answers = await asyncio.gather(*map(self.pipeline.answer_all, asked))
        self.ways.update("column" if isinstance(one, bytes) else "stages" for call in answers for one in call)
        for item in response_of([one for call in answers for one in call if isinstance(one, bytes)]).items:
            self.ways.update(
                borrowed=int(item.outcome.borrowed_minor > 0), saved=int(item.outcome.payee_name == "Savings")
            )
        return [response_of(call) for call in answers]

    def log(self) -> list[bytes]:
        store = self.town.node.store
        return [bytes(batch.entry) for batch in store.export(1, store.applied_position, 1 << 30)]

    def _happen(self) -> None:
        rng, town, account = self.rng, self.town, self.rng.choice(self.people).account
        town.pass_time(self.leader, rng.choice((1, 1, 1, 20, 20, 400, 400, 4_000, 70_000)))
        verifier = pin_rules.verifier(PIN_KEY, account, PIN)
        new_pin = raft_pb2.SetPinVerifier(account_number=account, pin_verifier=verifier, temporary=rng.random() < 0.3)
        swap = raft_pb2.SetSimSwapTime(account_number=account, swapped_s=town.now_ns // NS)
        overdraft = raft_pb2.SetOverdraftLimit(account_number=account, overdraft_limit_minor=(1 << 63) - 1)
        name = raft_pb2.SetName(account_number=account, name=rng.choice(("Wanjirũ Ndũng'ũ", "é" * 32)))
        block = raft_pb2.BlockAccount(account_number=account)
        changes = {"set_pin_verifier": new_pin, "set_sim_swap_time": swap, "set_overdraft_limit": overdraft}
        field, change = rng.choice([*changes.items(), ("set_name", name), ("block_account", block)])
        town.commands([raft_pb2.Command(**{field: change})])
        if rng.random() < 0.2:
            frozen = rng.choice((rng.choice(self.people).account, town.system("excise", UGX)))
            town.set_flags(frozen, AccountFlag.FROZEN)

    def _request(self) -> p.MakePaymentRequest:
        rng = self.rng
        request = p.MakePaymentRequest()
        if self.sent and rng.random() < 0.15:
            request.CopyFrom(rng.choice(self.sent[-30:]))
            self._ask_again(request)
        else:
            request.CopyFrom(self._usual())
        if rng.random() < 0.2:
            self._spoil(request)
        self.sent.append(request)
        return request

    def _usual(self) -> p.MakePaymentRequest:
        rng = self.rng
        kind, ledger = rng.choice([*EVERYDAY, p.PAYMENT_KIND_SEND_MONEY]), rng.choice((KES, KES, KES, UGX))
        payer = rng.choice([one for one in self.people if one.ledger == ledger])
        payee = rng.choice([one for one in self.people if one.ledger == ledger and one.kind is EVERYDAY[kind]])
        payment = p.Payment(
            payment_id=raw(rng.getrandbits(rng.choice((40, 64, 128)))), kind=kind, payer_msisdn=payer.phone,
            payee=payee.number or rng.choice((payee.phone, "0" + payee.phone[3:])), currency=CURRENCY[ledger],
            amount_minor=rng.choice(EDGES) * MINOR[ledger] + rng.choice((-1, 0, 0, 1)),
            reference=rng.choice(("A 17", "ñ" * 10)) if kind == p.PAYMENT_KIND_PAY_BILL else "",
            refuse_repeat=rng.random() < 0.5, question_max=rng.choice((0, 5)),
        )  # fmt: skip
        if (luck := rng.random()) < 0.1:
            payment.kind, payment.payee = p.PAYMENT_KIND_SAVE, ""
        elif luck < 0.25 and ledger == KES:
            payment.payer_msisdn = rng.choice(self.borrowers).phone
            payment.borrow_max_minor = rng.choice((0, 10_000, 10**6, 10**6, 10**6))
            payment.borrow_fee_max_minor = rng.choice((100, 10**5, 10**5))
        elif luck > 0.85 and ledger == KES:  # Few payees, so that earlier deposits limit the commission.
            agent = rng.choice(self.agents)
            payment.kind, payment.payee = p.PAYMENT_KIND_CASH_IN, rng.choice((payer, *self.people[:2])).phone
            payment.payer, payment.payer_msisdn = rng.choice(((agent.number, ""), ("", agent.phone)))
        if rng.random() < 0.3:
            payment.quoted_fee_minor = rng.choice((0, 7, 13, 400)) * MINOR[ledger]
        return p.MakePaymentRequest(payment=payment, pin=PIN if rng.random() < 0.97 else "2469")

    def _ask_again(self, request: p.MakePaymentRequest) -> None:
        how = self.rng.choice(("retry", "retry", "answer", "repeat", "repeat", "repeat", "again", "leg", "other"))
        number = int.from_bytes(request.payment.payment_id)
        if how in ("repeat", "again"):
            request.payment.payment_id, request.payment.again = raw(self.rng.getrandbits(100)), how == "again"
            request.payment.refuse_repeat = True
        elif how == "leg":
            request.payment.payment_id = raw(number % (1 << 128) ^ 1 << 124)
        elif how == "answer":
            request.answer = self.rng.choice(("1", "2", "9"))
        elif how == "other":
            request.payment.amount_minor //= 2

    def _spoil(self, request: p.MakePaymentRequest) -> None:
        rng, somebody = self.rng, self.rng.choice(self.people)
        field, values = rng.choice((
            ("pin", ("1357", "2469", "246", "24680", "٢٤", "", "246\n")),
            ("payment_id", (b"", bytes(16), b"\xff" * 16, b"\1" * 17)),
            ("kind", (0, 5, 6, 7, 10, 12, 16, 22, 23, 24, 99)),
            ("payer_msisdn", ("", "254799999999", "+" + request.payment.payer_msisdn, somebody.phone)),
            ("payee", ("", "x" * 30, request.payment.payer_msisdn, somebody.phone, somebody.number)),
            ("amount_minor", (0, -5, -(1 << 63), (1 << 63) - 1)),
            ("currency", ("", "kes", "UGX", "TZS")),
            ("reference", ("", " ", "rent", "x" * 21, "a\0b")),
            ("quoted_fee_minor", (-1, (1 << 63) - 1)),
            ("save_biller", (True,)),
            ("payer", (somebody.number,)),
        ))  # fmt: skip
        setattr(request if field == "pin" else request.payment, field, rng.choice(values))
