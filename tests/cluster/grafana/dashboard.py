"""The source of cluster/grafana/kibubu.json, in Grafana's own builders; `python -m tests.architecture.pages` writes it.

The first screen says whether people can pay and what to do. The rows below follow a payment's way, for the cause."""

from __future__ import annotations

import warnings
from typing import Any

import yaml

from cluster.setup.config_files import PROMETHEUS_SOURCES

# The builders advise a newer format, which only the latest Grafanas read.
with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
    from grafana_foundation_sdk.builders import common, dashboard, prometheus, stat, table, timeseries
    from grafana_foundation_sdk.cog.encoder import JSONEncoder
    from grafana_foundation_sdk.models import common as looks
    from grafana_foundation_sdk.models import dashboard as model
    from grafana_foundation_sdk.models.prometheus import PromQueryFormat

SOURCE = looks.DataSourceRef(type_val="prometheus", uid="${datasource}")
OURS = 'job=~"node|fraud|ussd_edge|api_edge|sms|smpp|connectors|review"'
FIRING = 'ALERTS{alertname=~"Kibubu.*",alertstate="firing"}'
PAID = 'kibubu_payments_total{outcome="ok"}'
NEVER = -1  # the value of a light whose event has never happened


def rules() -> list[dict[str, Any]]:
    files = [yaml.safe_load(path.read_bytes()) for path in sorted(PROMETHEUS_SOURCES.glob("*.rules.yml"))]
    return [rule for file in files for group in file["groups"] for rule in group["rules"]]


def rate(metric: str, by: str = "") -> str:
    return f"sum{f' by ({by}) ' if by else ''}(rate({metric}[$__rate_interval]))"


def p99(histogram: str, by: str) -> str:
    return f"histogram_quantile(0.99, {rate(f'{histogram}_bucket', f'{by}, le')})"


def light(title: str, expression: str, unit: str, colour: str, *steps: tuple[float, str]) -> stat.Panel:
    """Its value is the present one, and none is not green: a dead process must not look well."""
    thresholds = [model.Threshold(value=value, color=name) for value, name in ((None, colour), *steps)]
    unknown = model.ValueMappingResult(text="no data", color="gray")
    options = model.DashboardSpecialValueMapOptions(match=model.SpecialValueMatch.NULL_AND_NAN, result=unknown)
    never = model.ValueMap(options={str(NEVER): model.ValueMappingResult(text="never", color="red")})
    return (
        stat.Panel().title(title).datasource(SOURCE).span(4).height(4).unit(unit)
        .with_target(prometheus.Dataquery().ref_id("A").expr(expression).instant())
        .thresholds(dashboard.ThresholdsConfig().mode(model.ThresholdsMode.ABSOLUTE).steps(thresholds))
        .mappings([model.SpecialValueMap(options=options), never])
        .reduce_options(common.ReduceDataOptions().calcs(["last"]))
        .color_mode(looks.BigValueColorMode.BACKGROUND).graph_mode(looks.BigValueGraphMode.NONE)
    )  # fmt: skip


def graph(title: str, unit: str, advice: str, *lines: tuple[str, str]) -> timeseries.Panel:
    """`lines`: legend and expression."""
    legend = common.VizLegendOptions().show_legend(True).placement(looks.LegendPlacement.BOTTOM)
    panel = timeseries.Panel().title(title).description(advice).datasource(SOURCE).span(8).height(8).unit(unit).min(0)
    for letter, (name, expression) in zip("ABC", lines, strict=False):
        panel.with_target(prometheus.Dataquery().ref_id(letter).expr(expression).legend_format(name).range())
    return panel.legend(legend).tooltip(common.VizTooltipOptions().mode(looks.TooltipDisplayMode.MULTI))


def alerts() -> table.Panel:
    """Prometheus' series of alerts has no annotations, so a copy of the name is mapped to the runbook line."""
    runbooks = {one["alert"]: one["annotations"]["runbook"] for one in rules() if "alert" in one}
    mapping = model.ValueMap(options={name: model.ValueMappingResult(text=line) for name, line in runbooks.items()})
    expression = f'label_join(count by (severity, alertname, instance) ({FIRING}), "runbook", "", "alertname")'
    columns = {
        "excludeByName": {"Time": True, "Value": True},
        "indexByName": {"severity": 0, "alertname": 1, "instance": 2, "runbook": 3},
    }
    return (
        table.Panel().title("Firing alerts and remedies").datasource(SOURCE).span(24).height(7)
        .with_target(prometheus.Dataquery().ref_id("A").expr(expression).instant().format(PromQueryFormat.TABLE))
        .with_transformation(model.DataTransformerConfig(id_val="organize", options=columns))
        .sort_by([common.TableSortByFieldState().display_name("severity")]).inspect(True)
        .override_by_name("runbook", [model.DynamicConfigValue("mappings", [mapping])])
        .override_by_name("severity", [model.DynamicConfigValue("custom.width", 90)])
        .override_by_regexp("alertname|instance", [model.DynamicConfigValue("custom.width", 230)])
    )  # fmt: skip


def lights() -> list[Any]:
    answers = "sum(rate(kibubu_payment_answers_total%s[5m]))"
    failing = answers % '{fault="operator"}' + f" / clamp_min({answers % ''}, 1e-9)"
    paid_a_minute = f"60 * sum(rate({PAID}[1m]) or rate({PAID}[3m]))"
    leaders = 'sum(kibubu_raft_role{role="leader"}) or vector(0)'
    newest_backup = "max(kibubu_backup_timestamp_seconds)"
    backup_age = f"time() - ({newest_backup} > 0) or ({newest_backup} == 0) + {NEVER}"
    return [
        light("Payments per minute", paid_a_minute, "short", "orange", (0.5, "green")).decimals(0),
        light("Operator-side failures", failing, "percentunit", "green", (0.01, "orange"), (0.05, "red")),
        light("Leaders", leaders, "none", "red", (1, "green"), (2, "orange")),
        light("Processes down", f"sum(1 - up{{{OURS}}})", "none", "green", (1, "red")),
        light("Oldest unsent SMS", "max(kibubu_sms_oldest_seconds)", "s", "green", (30, "orange"), (120, "red")),
        light("Since the last backup", backup_age, "s", "green", (7_200, "orange"), (129_600, "red")),
    ]


def rows() -> dict[str, list[Any]]:
    return {
        "Payments": [
            *lights(),
            alerts(),
            graph("Successful payments", "ops", "A drop without refusals means that requests do not arrive.",
                  ("now", rate(PAID)), ("a week ago", f"sum(rate({PAID}[$__rate_interval] offset 1w))")),
            graph("Refused or pending, by status", "ops", "docs/reference/statuses.md explains them.",
                  ("{{outcome}}", rate('kibubu_payments_total{outcome!="ok"}', "outcome"))),
            graph("Latency by stage, p99", "s", "score is the sidecar, replicate is disk or network, others are CPU.",
                  ("{{stage}}", p99("kibubu_commit_seconds", "stage"))),
        ],
        "USSD and API traffic": [
            graph("USSD requests", "reqps", "If one gateway's requests stop, call its operator.",
                  ("{{gateway}} {{outcome}}", rate("kibubu_ussd_steps_total", "gateway, outcome"))),
            graph("API requests", "reqps", "unavailable, unknown_outcome and fault are operator-side failures.",
                  ("{{outcome}}", rate("kibubu_api_requests_total", "outcome"))),
            graph("Response time, p99", "s", "If this is slow and the stages are not, add an edge.",
                  ("USSD {{gateway}}", p99("kibubu_ussd_step_seconds", "gateway") + " > 0"),
                  ("API {{dialect}}", p99("kibubu_api_request_seconds", "dialect") + " > 0")),
        ],
        "Nodes": [
            graph("Current leader", "none", "Frequent changes mean a slow disk or a bad network.",
                  ("{{node}}", 'kibubu_raft_role{role="leader"}')),
            graph("Entries behind the leader", "short", "Do not restart a node while another is behind.",
                  ("{{peer}}", "max by (peer) (kibubu_raft_lag_entries)")),
            graph("Queue usage", "percentunit", "At 100%, requests are refused.",
                  ("{{queue}}", "max by (queue) (kibubu_queue_entries / kibubu_queue_limit_entries)")),
        ],
        "Fraud check": [
            graph("Decisions", "ops", "unscored means that the sidecar did not respond, so the amount decided.",
                  ("{{decision}}", rate("kibubu_fraud_decisions_total", "decision"))),
            graph("Held for review", "short", "`kibubu fraud queue` lists them.",
                  ("held", "max(kibubu_held_transfers)"), ("expire in 6 h", "max(kibubu_held_ending_transfers)")),
            graph("Wrong PINs", "ops", "A jump suggests guessing, or a new leader with the wrong PIN key.",
                  ("wrong PINs", rate("kibubu_pin_wrong_total"))),
        ],
        "SMS and callbacks": [
            graph("SMS attempts", "ops", "failed and throttled are retried; refused and too_old are not.",
                  ("{{outcome}}", rate("kibubu_sms_texts_total", "outcome"))),
            graph("Active SMS outbox", "none", "Each outbox's share of the shards. The shares add up to 1.",
                  ("{{instance}}", "kibubu_sms_sending_info")),
            graph("Queued", "short", "SMS messages are retried for a day, and callbacks for three days.",
                  ("SMS", "sum(kibubu_sms_queue_length)"), ("callbacks", "sum(kibubu_callback_queue_length)")),
        ],
        "Resources": [
            graph("Free disk", "bytes", "Full disks stop payments. See docs/operate/hosts/growth.md.",
                  ("{{node}}", 'kibubu_storage_free_bytes{where="disk"}')),
            graph("CPU", "percentunit", "A process near 100% is at its limit, even if other cores are idle.",
                  ("{{job}} {{instance}}", rate(f"process_cpu_seconds_total{{{OURS}}}", "job, instance"))),
            graph("Memory", "bytes", "A node's figure includes ledger pages that the system can reclaim.",
                  ("{{job}} {{instance}}", f"process_resident_memory_bytes{{{OURS}}}")),
        ],
    }  # fmt: skip


def as_json() -> str:
    board = dashboard.Dashboard("Kibubu").uid("kibubu").tags(["kibubu"]).refresh("10s").time("now-1h", "now")
    board.tooltip(model.DashboardCursorSync.CROSSHAIR)
    board.with_variable(dashboard.DatasourceVariable("datasource").label("Prometheus").type("prometheus"))
    for number, (title, panels) in enumerate(rows().items(), 1):
        board.with_row(dashboard.Row(title).id(100 * number))
        for panel_id, panel in enumerate(panels, 100 * number + 1):
            board.with_panel(panel.id(panel_id))
    return JSONEncoder(sort_keys=True, indent=1).encode(board.build()) + "\n"
