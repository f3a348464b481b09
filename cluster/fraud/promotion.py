"""Implements `kibubu fraud model --use`, which compares a model with the current one before deploying it."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from cluster.fraud import models
from cluster.fraud.history import ClusterLog
from cluster.operations import documents
from fraud import DataError
from fraud.commands import read_ledger
from fraud.ledger.impact import compare_models
from fraud.ledger.store import FRAUDS_MIN
from fraud.model import Model, ModelError, load_model
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import OPERATOR, Layout
from kibubu_shared.admin.progress import Say
from node.ledger.features import FIRST_FEATURE_COUNT

MATURITY_DAYS = 30.0  # The default if the model's card gives none.


def use_if_better(caller: Caller, layout: Layout, folder: Path, history: Path, say: Say) -> None:
    """Deploy the model if it beats the current one, and then switch from watch mode to decide mode. Raises KibubuError.

    A model that was not trained on a ledger is deployed without a comparison if there is too little data for one. The
    mode then stays as it is.
    """
    try:
        model = load_model(folder)
    except ModelError as error:
        raise KibubuError(f"model_dir: {error}") from error
    if model.sha256 == models.champion(caller, layout.fraud_address):
        models.load(caller, layout, folder, as_challenger=False)  # Its card may have different costs.
        return
    if model.feature_count == FIRST_FEATURE_COUNT:
        say("not compared: a model of release 0.1.0 does not say which payments it has learned from")
        models.load(caller, layout, folder, as_challenger=False)
        return
    try:
        is_better = _is_better(caller, layout, model, history, say)
    except OSError as error:
        raise KibubuError(str(error)) from error
    except ValueError as error:
        if "label_maturity_days" in model.card.get("data", {}):
            raise KibubuError(f"{error}; --force uses the model without a comparison") from error
        say(f"not compared: {error}")
        models.load(caller, layout, folder, as_challenger=False)
        return
    if not is_better:
        raise KibubuError("the new model is not better, and the one in use stays; --force uses it anyway")
    models.load(caller, layout, folder, as_challenger=False)
    models.keep(layout, folder, model.sha256)
    models.start_with_champion(caller, layout)
    if documents.read_fraud_mode(caller) == documents.WATCH:
        say(str(documents.change_fraud_mode(caller, documents.DECIDE, OPERATOR).text))


def _is_better(caller: Caller, layout: Layout, model: Model, history: Path, say: Say) -> bool:
    log, data = ClusterLog(caller, layout.api_addresses), model.card.get("data", {})
    labels, least = log.labels(), FRAUDS_MIN["comparison"]
    if sum(labels.values()) < least:
        raise DataError(f"too few labelled frauds to compare: {sum(labels.values())}; {least} are needed")
    read = partial(read_ledger(log, history, say).history, labels, data.get("label_maturity_days", MATURITY_DAYS))
    known, in_use_scales = read(in_kes=model.scales_amounts), models.scales_amounts(caller, layout.fraud_address)
    in_use_rows = None if in_use_scales == model.scales_amounts else read(in_kes=in_use_scales).features
    in_use = partial(models.probabilities, caller, layout.fraud_address)
    result = compare_models(known, data.get("unseen_from_ns", 0), in_use, model.probabilities, in_use_rows)
    say("\n".join(result.lines))
    return result.is_better
