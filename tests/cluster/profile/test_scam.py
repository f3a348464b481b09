"""A new profile protects the victim of a scam on real processes, in watch mode and across the leader's death."""

from __future__ import annotations

import itertools
import json
import re
from pathlib import Path

import pytest

from cluster.setup.demo import CUSTOMERS, DEMO_PIN
from tests.cluster.command import kibubu
from tests.cluster.phone import dial, wait_for
from tests.cluster.profile.test_journeys import layout as layout

pytestmark = [pytest.mark.long, pytest.mark.cluster, pytest.mark.timeout(400)]
VICTIM, SCAMMER, BORROWED = CUSTOMERS[0].value, CUSTOMERS[1].value, "254799000001"


def test_reported_money_stays_on_hold_until_staff_return_it(layout):
    sessions, profile = itertools.count(), Path("profile.toml")

    def session(msisdn, *inputs):
        name = f"s{next(sessions)}"
        return [dial(layout, msisdn, "*".join(map(str, inputs[:n])), name) for n in range(len(inputs) + 1)][-1]

    def ask(*words):
        return json.loads(kibubu(layout, "-o", "json", *words))

    def await_sms(msisdn, text):
        wait_for(lambda: any(msisdn in one and text in one for one in layout.sms_file.read_text().splitlines()))

    kibubu(layout, "init", "--country", "KE", "--brand", "Acme Cash")
    profile.write_text(re.sub("# wait_from_minor.*", "wait_from_minor = 4_000_00", profile.read_text()))
    kibubu(layout, "up", "--no-prometheus")
    kibubu(layout, "fraud", "mode", "watch", "--yes")
    assert "They can use it from" in session(VICTIM, 1, SCAMMER, 4_000, DEMO_PIN, 2)  # The 2 dismisses the warning.
    assert "10,000.00. Another KES 4,000.00 is available by" in session(SCAMMER, 5, 1, DEMO_PIN)
    assert "Report 1 received. The account is blocked." in session(BORROWED, 96, 1, VICTIM, SCAMMER, DEMO_PIN)

    leader = next(name for name, one in ask("status")["nodes"].items() if one["role"] == "leader")
    kibubu(layout, "kill", leader, "--yes")
    assert ask("fraud", "report", "show", 1)["held_minor"] == 4_000_00
    kibubu(layout, "start", leader)
    assert "10,000.00. Another KES 4,000.00 is on hold" in session(SCAMMER, 5, 1, DEMO_PIN)

    kibubu(layout, "fraud", "report", "uphold", 1, "--as", "amina", "--yes")
    proposal = ask("fraud", "report", "return", 1, "--as", "amina")["proposal_id"]
    kibubu(layout, "proposal", "approve", proposal, "--as", "amina", "--yes", fails=True)
    assert "5,943.00" in kibubu(layout, "balance", VICTIM)
    kibubu(layout, "proposal", "approve", proposal, "--as", "baraka", "--yes")
    assert "9,943.00" in kibubu(layout, "balance", VICTIM)  # The fee is not returned.
    assert session(SCAMMER, 5, 1, DEMO_PIN) == "END Your balance is KES 10,000.00."
    await_sms(VICTIM, "We received your fraud report 1.")
    await_sms(SCAMMER, "4,000.00 is on hold until")
    await_sms(SCAMMER, "4,000.00 was taken from your account")
    await_sms(VICTIM, "4,000.00 was returned to your account")
    kibubu(layout, "verify")
