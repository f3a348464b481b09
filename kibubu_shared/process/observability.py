"""Sets up a process's logging and tracing before the rest of its configuration is read, which may log warnings."""

from __future__ import annotations

from pathlib import Path

from kibubu_shared.process.config import Table, reading
from kibubu_shared.process.logs import begin_log
from kibubu_shared.process.payment_tracing import TRACER
from kibubu_shared.process.settings import Log, Traces

_TRACED_SERVICES = ("edge", "api", "node", "fraud")


class _ObservabilityTables(Table, frozen=True):
    log: Log = Log()
    traces: Traces = Traces()


def start_observability(service: str, config_file: Path) -> None:
    """Apply the `[log]` and `[traces]` tables of the configuration file. Raise ConfigError if they are invalid."""
    with reading(config_file, _ObservabilityTables) as file:
        begin_log(service, as_json=file.log.format == "json")
    export = None
    if file.traces.url and service in _TRACED_SERVICES:
        from kibubu_shared.process.traces import Spans

        export = Spans(service, file.traces.url).export
    TRACER.configure(lines=file.log.payments, export=export, one_in=file.traces.one_in)
