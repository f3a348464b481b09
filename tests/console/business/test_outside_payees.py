"""A business sees where its money goes, and does not see where another business's money goes."""

import pytest
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT

from kibubu_shared.admin.access.console_users import BUSINESS
from node.ledger.columns import AccountKind
from tests.console.conftest import database_table
from tests.service.api_keys.made import put_key
from tests.service.products.rails.partner import Partner
from tests.service.street import AbortedError


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def partner(office):
    return Partner(office.bank.node, office.bank.business.parts)


@pytest.mark.parametrize(
    ("payee", "shown"),
    [
        (Party(kind="bank_account", number="0000014579", institution="first"), "First Bank 0000014579"),
        (Party(kind="biller_account", number="AB123456789", institution="power"), "AB123456789"),
        (Party(kind="msisdn", number="0733999007"), "254733999007"),
    ],
    ids=["bank", "meter", "wallet"],
)
@pytest.mark.usefixtures("partner")
def test_the_approver_sees_the_institution_and_the_whole_number(office, monkeypatch, payee, shown):
    bank = office.bank
    maker = put_key(bank.node, "duka", [bank.shop.account], approval_above_minor=1)
    checker = put_key(bank.node, "duka", [bank.shop.account], holder="rehema")
    pay = pb.Pay(payee=payee, amount_minor=50_000, currency="KES")
    submission = pb.Submission(credential=maker, idempotency_key="a", order=pb.Order(pay=pay))
    (answer,) = office.run(bank.call("SubmitOperations", "api/a", submissions=[submission])).answers
    assert answer.operation.wait == pb.WAIT_APPROVAL
    monkeypatch.setattr("console.web.context.RequestContext.credential", checker)
    pending = office.user("rehema", BUSINESS).get("/business/pay").partition("Recently sent")[0]
    assert shown in pending
    assert answer.operation.transaction.payee.institution_name in pending


def test_a_business_reads_only_its_own_bank_account(office, partner):
    bank = office.bank
    (stranger,) = bank.town.parties([AccountKind.TILL], shillings=1)
    own, blind = (put_key(bank.node, "duka", [bank.shop.account], **how) for how in ({}, {"rights": [RIGHT_COLLECT]}))
    for account in (bank.shop.account, stranger.account):
        partner.register(account)

    def read(account, **fields):
        return office.run(bank.call("GetBankAccount", "business/rehema", account_number=account, **fields))

    for account, fields in (
        (stranger.account, {}),
        (stranger.account, {"credential": own}),
        (bank.shop.account, {"credential": blind}),
    ):
        with pytest.raises(AbortedError, match="credential"):
            read(account, **fields)
    assert read(bank.shop.account, credential=own).bank_account.account == "0000014579"
