"""A new login needs two people, its invitation expires, and a disabled user is out at once."""

import re
import shlex
import time
from contextlib import nullcontext

import pytest
from click.testing import CliRunner
from kibubu.business.v1.keys_pb2 import RIGHT_READ, Key, KeyAccount
from sqlalchemy.exc import OperationalError

from cluster.commands.console import console as console_command
from cluster.operations.credentials import invite_user as invite_by_command
from console.operations.users import command_for
from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.layout import Layout
from tests.console.access.invited import Invited, is_inside
from tests.console.conftest import database_table
from tests.service.api_keys.made import put_key

DAY_NS = 86_400 * 10**9


@pytest.fixture
def database_settings(place):
    return database_table(place)


@pytest.fixture
def served(serve, authority_folder):
    return serve(f'authority_dir = "{authority_folder}"\n')


def secret(client):
    return re.search(r'class="secret">([^<]+)', client.last.text)[1]


def request_path(client, page="/users"):
    client.get(page)
    return re.search(r'action="([^"]*/requests/\w+)"', client.last.text)[1]


def accept(served, name, code):
    """Return the new user's browser after the first login."""
    user = Invited.__new__(Invited)
    user.served, user.name, user.token, user.client = served, name, code, served.client()
    return user.begin().client


def test_neither_of_two_people_can_use_an_invitation_alone(office, served):
    maker, checker = office.user("wafula", "operations"), office.user("juma", "finance")
    maker.post("/users", name="baraka", role="finance")
    first, path = secret(maker), request_path(checker)
    assert "Another person must approve" in maker.post(path, decision="approve")
    assert served.parts.roster.named("baraka") is None
    checker.post(path, decision="approve")
    second = secret(checker)
    for half in (first, second):
        assert "Invalid invitation" in served.client().post("/login", token=half)
    assert "already been decided" in checker.post(path, decision="approve")
    assert "Trial balance" in accept(served, "baraka", f"{first} {second}").last.text
    assert re.search("baraka Finance Active", maker.get("/users"))


def test_nobody_changes_a_role_or_their_own_login(office):
    maker, checker = office.user("wafula", "operations"), office.user("juma", "finance")
    assert "your own login" in maker.post("/users", name="Wafula", role="finance")
    assert "belongs to another user" in maker.post("/users", name="juma", role="operations")
    assert "lowercase letters" in maker.post("/users", name="../ca", role="care")
    assert "Choose an option" in maker.post("/users", name="root", role="operator")
    maker.post("/users", name="juma", role="finance")
    assert "already pending" in maker.post("/users", name="juma", role="finance")
    path = request_path(maker)
    assert "Another person must approve" in checker.post(path, decision="approve")
    assert "Give a reason" in checker.post(path, decision="refuse")
    assert "was rejected" in maker.post(path, decision="refuse")
    assert is_inside(checker)


def test_an_invitation_and_a_request_expire(office, served):
    maker, checker = office.user("wafula", "operations"), office.user("juma", "finance")
    maker.post("/users", name="baraka", role="care")
    first = secret(maker)
    checker.post(request_path(checker), decision="approve")
    code = first + secret(checker)
    maker.post("/users", name="chege", role="care")
    path = request_path(checker)
    served.now_ns += 7 * DAY_NS
    assert "has expired" in served.client().post("/login", token=code)
    later = office.user("zawadi", "finance", now_ns=served.now_ns)
    assert "baraka Customer care Invitation expired" in later.get("/users")
    assert "already been decided" in later.post(path, decision="approve")


def test_a_disabled_user_is_logged_out_until_invited_again(office, served, invite):
    operations, care = office.user("wafula", "operations"), invite(served, "neema", "care").begin()
    operations.post("/users/disable", user="neema")
    assert is_inside(care.client)
    assert "neema Customer care Disabled" in operations.confirm()
    assert not is_inside(care.client)
    assert not is_inside(care.log_in())
    assert is_inside(invite(served, "neema", "care").begin().client)


def test_a_business_invites_only_through_the_operator_and_within_its_rights(office, served):
    bank, finance = office.bank, office.user("juma", "finance")
    first, second = office.user("wafula", "operations"), office.user("zawadi", "operations")

    def approved(maker, name):
        half = secret(maker)
        path = request_path(second)
        assert "Another person must approve" in finance.post(path, decision="approve")
        second.post(path, decision="approve")
        client = accept(served, name, half + secret(second))
        assert "Your access is pending approval" in client.get("/business/users")
        (proposal,) = office.run(bank.call("ListProposals", "finance/juma")).proposals
        finance.approve(f"/proposals/{proposal.proposal_id}")
        return client, bank.keys.find(served.parts.roster.named(name).person.key_id)

    till = {"business": "duka", "kind": "till", "number": bank.shop.number}
    first.post("/users", name="rehema", role="business", **till, **{"right-5": "on"})
    owner, _ = approved(first, "rehema")
    assert "wafula" not in owner.get("/business/users").partition("Role")[2]
    owner.post("/business/users", name="otieno", role="operations", **{"right-2": "on"})
    assert "Another person" in owner.post(request_path(owner, "/business/users"), decision="approve")
    owner.post(request_path(owner, "/business/users"), decision="refuse")
    owner.post("/business/users", name="otieno", role="operations", **{"right-2": "on"})
    clerk, key = approved(owner, "otieno")
    assert (served.parts.roster.named("otieno").person.role, key.business, [*key.rights]) == ("business", "duka", [3])
    assert "does not have access" in clerk.post("/business/users/disable", user="rehema")
    assert "no such page" in owner.post("/business/users/disable", user="wafula")
    owner.post("/business/users/disable", user="otieno")
    owner.confirm()
    assert (is_inside(clerk), bank.keys.find(key.key_id)) == (False, None)


def test_without_the_authority_an_approval_gives_the_command(serve, invite):
    served = serve()
    maker, checker = (invite(served, name, console_users.OPERATIONS).begin().client for name in ("wafula", "zawadi"))
    maker.post("/users", name="baraka", role="auditor")
    assert "kibubu console invite baraka --role auditor" in checker.post(request_path(checker), decision="approve")
    assert served.parts.roster.named("baraka") is None


def test_the_command_grants_exactly_the_requested_accounts_and_limits(monkeypatch):
    accounts = [KeyAccount(kind="till", number="123456", currency=letters) for letters in ("KES", "UGX")]
    key = Key(business="duka", accounts=accounts, rights=[RIGHT_READ], daily_max_minor={"KES": 123_450, "UGX": 0})
    words = shlex.split(command_for({"name": "otieno", "role": "business", "api_key": key.SerializeToString()}))
    invited = []
    monkeypatch.setattr("cluster.commands.console._layout", lambda: None)
    monkeypatch.setattr("cluster.commands.console.caller_as", nullcontext)
    monkeypatch.setattr("cluster.operations.credentials.invite_to_business", lambda *got, **_: invited.append(got[4]))
    result = CliRunner().invoke(console_command, words[2:])
    assert (result.exit_code, invited) == (0, [key]), result.output


def test_the_commands_invitation_expires_too(tmp_path):
    layout, now_ns = Layout(home=tmp_path, port_base=7_100), time.time_ns()
    invite_by_command(layout, "baraka", "care", console_users.new_token(), valid_days=2)
    person = console_users.read_people(layout.people_file)["baraka"]
    assert [person.invitation_has_expired(now_ns + days * DAY_NS) for days in (1, 3)] == [False, True]


def test_every_key_can_be_reached(office):
    for number in range(51):
        put_key(office.bank.town.node, "duka", [office.bank.shop.account], holder=f"holder-{number}.")
    operations = office.user("wafula", "operations")
    assert len(set(re.findall(r"holder-\d+", operations.get("/keys") + operations.follow("after")))) == 51


def test_half_of_a_code_is_shown_although_the_page_cannot_read_the_index(office, monkeypatch):
    def unreadable(_):
        raise OperationalError("SELECT", None, OSError("the disk has failed"))

    maker = office.user("wafula", "operations")
    maker.get("/users")
    monkeypatch.setattr("console.index.queries.ledgers", unreadable)
    maker.post("/users", name="baraka", role="finance")
    assert maker.last.status_code >= 500
    assert secret(maker)
