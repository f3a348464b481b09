"""The accounts on the fraud lists are looked up once, and again whenever the answer may have changed."""

from node.service.fraud.rules import Listed, Rule
from tests.service.leader import Leader

PHONE, OTHER_PHONE = "254799000001", "254799000002"


async def test_unchanged_fraud_lists_are_not_looked_up_again(node, monkeypatch):
    parties, lists = Leader(node).view.parties, (Listed(PHONE, Rule.REFUSE_LIST, 1),)
    assert parties.listed(lists) == {}
    monkeypatch.setattr(node.store, "account_by_handle", None)
    assert parties.listed(lists) == {}


async def test_a_listed_number_is_followed_from_account_to_account(node):
    parties, lists = Leader(node).view.parties, (Listed(PHONE, Rule.REFUSE_LIST, 1),)
    other, handle = node.account("msisdn", OTHER_PHONE), {"key": "msisdn", "value": PHONE}
    assert parties.listed(lists) == {}
    first = node.account("msisdn", PHONE)
    assert parties.listed(lists) == {first: [*lists]}
    node.command(remove_handle={"account_number": first, "handle": handle})
    assert parties.listed(lists) == {}
    node.command(add_handle={"account_number": first, "handle": handle})
    assert parties.listed(lists) == {first: [*lists]}
    assert list(parties.listed((Listed(OTHER_PHONE, Rule.HOLD_LIST, 1),))) == [other]
