"""Setting one threshold changes no other."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from kibubu.config.v1 import config_pb2
from kibubu.fraud.v1 import fraud_pb2

from cluster.fraud import models
from kibubu_shared.admin.vocabulary import COMMAND_OK
from node.service.fraud.thresholds import thresholds_from


@pytest.mark.parametrize(("costs", "alert_from"), [(fraud_pb2.Costs(alert_from=0.3), 0.3), (None, 0.05)])
def test_the_first_document_keeps_the_costs_of_the_model_in_use(costs: Any, alert_from: float) -> None:
    written = []

    def leader(_method: Any, request: Any) -> Any:
        if isinstance(request, config_pb2.GetDocumentRequest):
            return config_pb2.GetDocumentResponse()
        written.append(thresholds_from(request.body))
        return config_pb2.PutDocumentResponse(status=COMMAND_OK)

    caller: Any = SimpleNamespace(leader=leader, one=lambda *_, **__: fraud_pb2.GetModelResponse(costs=costs))
    models.change_thresholds(caller, ["two_person_above_minor=5"], "amina", ["sidecar"])
    assert [(one.two_person_above_minor, one.costs.alert_from) for one in written] == [(5, alert_from)]
