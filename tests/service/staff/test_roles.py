"""Which of the console's roles passes the door of which method, for every method that the protos have."""

from __future__ import annotations

import importlib
from pathlib import Path
from types import SimpleNamespace

import grpc
import pytest

from kibubu_shared.admin import vocabulary
from node.products.treasury import terms
from node.service.rpc import roles
from node.service.rpc.auth import STREAMED, RoleChecks
from tests.service.street import AbortedError, Context

PROTOS = Path(__file__).parents[3] / "proto"
OF_ALL_STAFF = (
    "LookupAccounts GetCustomerStatement LookupPayment ListReversals GetBusinessAccount ListDeliveries "
    "GetSavings GetSavingsTerms ListHoldings "
    "ListFraudReports GetFraudReport ListApprovals GetApproval GetOverdraft GetOutgoingPayment GetAccountOrders"
)
OF_PROPOSALS = "GetDocument ListProposals GetProposal DecideProposal"
OF_OUTGOING = "CancelOutgoingPayment ListOutgoingPayments ListIncomingPayments GetBankAccount"
OF_SECOND_PERSONS = (
    "ListPartnerEntries RecordStatement ListDifferences ProposeSettlement ListReconciledDays "
    f"{OF_ALL_STAFF} {OF_PROPOSALS} PreviewDocument GetTariff QuoteTariff ListDocuments "
    "SubmitBatch SubmitBatchPage DecideBatch PayRows GetBatch ListBatches "
    f"{OF_OUTGOING} ProposeResolution GetPartnerReport ListPartners ListInstitutions "
    "ProposeWaitRelease "
    "PlaceCourtHold ProposeCourtHoldEnd ProposeAllocation ProposeIncomingResolution ProposeBankAccount ListRuns"
)
# Written out a second time, by role, so that a new right cannot come in unseen.
RIGHTS = {
    "review": "LookupAccounts Follow ListHeldPayments GetHeldPayment ListLabels AnchorAuditLog ListAuditLogAnchors "
    "ListAccountHolders ListAccountOwners GetOutsidePayment SetLegalFreeze SetPartyBlock",
    "care": f"{OF_ALL_STAFF} {OF_PROPOSALS} UpdateAccounts GetRegistration ProposeReversal DecideReversal TextAgain "
    + "ReportFraud "
    + "LookupIdNumber RecordId ProposeNumberChange PlaceCourtHold ProposeCourtHoldEnd StopStandingOrder "
    + "ProposeWaitRelease "
    + OF_OUTGOING,
    "analyst": f"{OF_ALL_STAFF} {OF_PROPOSALS} UpdateAccounts ListHeldPayments GetHeldPayment DecideHeldPayment "
    "PutDocument GetFraudLists ChangeFraudList DecideFraudReport ProposeFraudPayout "
    "ListWaitingPayments ReportFraud ProposeWaitRelease",
    "auditor": "ListFraudReports GetFraudReport ListHoldings GetSavings GetAccountOrders "
    "LookupAccounts GetCustomerStatement LookupPayment Follow GetOverdraft ListAuditRecords",
    "compliance": "ListFraudReports GetFraudReport ListHoldings GetSavings GetAccountOrders "
    "LookupAccounts GetCustomerStatement LookupPayment GetOverdraft ListAccountHolders GetOutsidePayment "
    "GetTrialBalance",
    "finance": f"{OF_SECOND_PERSONS} GetTrialBalance DecideReversal PutDocument MoveFloat PayInterest ListOverdrafts "
    "GetLoanBook ProposeWriteOff",
    "operations": f"{OF_SECOND_PERSONS} CreateAccounts GetStatus TransferLeadership PutKey ListKeys GetQrCode",
    "business": "PutKey ListKeys CheckCredential GetAccount SubmitOperations GetOperations ListOperations "
    "DecideOperation ListDeliveries GetAddresses RegisterAddresses ResendDeliveries SwitchAddressOn GetBankAccount "
    "GetEntry GetLoanBook ListOverdrafts SetOverdraftLimits ListStatementLines GetPayoutBatch GetQrCode",
}


@pytest.fixture(scope="module")
def methods() -> list[str]:
    names = (".".join(path.relative_to(PROTOS).with_suffix("").parts) for path in PROTOS.glob("kibubu/*/v1/*.proto"))
    files = (importlib.import_module(f"{name}_pb2").DESCRIPTOR for name in names)
    services = (service for file in files for service in file.services_by_name.values())
    paths = [f"/{service.full_name}/{method.name}" for service in services for method in service.methods]
    return [path for path in paths if path not in STREAMED]  # these have the roles of their unary methods


async def passed(role: str, methods: list[str]) -> list[str]:
    async def answer(request, context):
        return None

    doors, found = [], []
    inner = SimpleNamespace(service=lambda details: grpc.unary_unary_rpc_method_handler(answer))
    RoleChecks(SimpleNamespace(add_generic_rpc_handlers=doors.extend)).add_generic_rpc_handlers([inner])
    for method in methods:
        try:
            await doors[0].service(SimpleNamespace(method=method)).unary_unary(None, Context(f"{role}/amina"))
        except AbortedError:
            continue
        found.append(method)
    return found


def test_every_method_that_is_named_exists(methods: list[str]) -> None:
    assert not set(roles.ROLES_BY_METHOD) - set(methods)


@pytest.mark.parametrize("role", RIGHTS)
async def test_a_role_is_refused_everything_else(role: str, methods: list[str]) -> None:
    assert sorted(one.rpartition("/")[2] for one in await passed(role, methods)) == sorted(RIGHTS[role].split())


async def test_operators_keep_every_method_that_they_share(methods: list[str]) -> None:
    assert not set(roles.ROLES_BY_METHOD) - set(await passed("operator", methods))


@pytest.mark.parametrize("role", ["edge", "api", "auditor", "outbox", "node", "prometheus", "connector"])
async def test_no_other_process_calls_what_is_for_staff(role: str, methods: list[str]) -> None:
    assert not await passed(role, [one for one in methods if "StaffService" in one or "KeysService" in one])


def test_the_command_uses_the_same_words() -> None:
    assert set(vocabulary.CONSOLE_ROLES) == roles.STAFF | {roles.BUSINESS, roles.AUDITOR, roles.COMPLIANCE}
    assert (
        set().union(*roles.ROLES_BY_METHOD.values()) - {"edge", "api"}
        == {*vocabulary.CONSOLE_ROLES, roles.CONSOLE}
        == set(RIGHTS)
    )
    assert terms.INTEREST_CODE == vocabulary.CODE_INTEREST
