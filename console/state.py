"""This module holds the state that lives as long as the console's process, and that every page may use."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import sqlalchemy as sa
from prometheus_client import CollectorRegistry, Counter, Gauge
from sqlalchemy.exc import SQLAlchemyError

from console.access.audit_log import AuditLog
from console.access.factors import Factors
from console.access.logins import Logins, LoginThrottle
from console.access.roster import Roster
from console.compliance_supervisor import checked_until_ns
from console.config import ConsoleConfig
from console.database.tables import access, compliance
from console.index.search_index import SearchIndex
from console.jobs import Jobs
from console.monitoring import CalibrationWatch, Meters
from console.pending_uploads import PendingUploads
from console.records import Records
from kibubu_shared.admin.access.console_users import ConsoleUserError

_log = logging.getLogger("kibubu.console")


class AppState:
    def __init__(
        self, config: ConsoleConfig, registry: CollectorRegistry, time_ns: Callable[[], int] = time.time_ns
    ) -> None:
        """Open the database and the search index. Raises OSError and SQLAlchemyError."""
        if isinstance(config.place, Path):
            config.place.mkdir(parents=True, exist_ok=True, mode=0o700)
        self.config, self.time_ns = config, time_ns
        self.records = Records(config.place)
        if config.place is not None and not config.index_key:
            _log.warning(
                "there is no index.key beside analysts_file, so anybody who has the console's database can decrypt "
                "the names in the search index; see docs/operate/console-database.md"
            )
        self.index = SearchIndex(config.place, config.index_key or self.records.secret)
        self.roster = Roster(config)
        self.logins = Logins(self.records, self.roster, time_ns)
        self.factors, self.tries = Factors(self.records, time_ns), LoginThrottle(self.records, time_ns)
        self.audit_log, self.jobs = AuditLog(self.records, time_ns), Jobs(self.records)
        self.uploads = PendingUploads(self.records, time_ns)
        self.meters = Meters((*config.file.watch.metrics, *config.file.watch.outboxes))
        self.menu_counts: dict[str, tuple[float, dict[str, int]]] = {}  # a cache; see web/routes.py
        self.calibration = CalibrationWatch()
        registry.register(self.calibration)
        self.answers = Counter("kibubu_review_answers", "HTTP responses of the console", ["status"], registry=registry)
        self.verdicts = Counter(
            "kibubu_review_verdicts", "Fraud verdicts given in the console", ["verdict"], registry=registry
        )
        Gauge(
            "kibubu_review_index_timestamp_seconds",
            "Time up to which the console's search index is complete",
            registry=registry,
        ).set_function(lambda: self.index.as_of_ns / 1e9)
        started_ns = time_ns() if self.index.exists else 0  # so that the alert also fires if no worker has ever run
        Gauge(
            "kibubu_review_compliance_timestamp_seconds",
            "Time up to which the compliance worker has checked payments",
            registry=registry,
        ).set_function(lambda: (checked_until_ns(self.records) or started_ns) / 1e9)
        Gauge(
            "kibubu_review_backup_timestamp_seconds",
            "Time of the console's last scheduled backup after which every backup could be read",
            registry=registry,
        ).set_function(lambda: self._highest(access.last_backup.c.time_ns) / 1e9)
        Gauge(
            "kibubu_review_sanctions_timestamp_seconds",
            "Time of the last import of a sanctions list",
            registry=registry,
        ).set_function(lambda: self._highest(compliance.sanctions_imports.c.time_ns) / 1e9)
        Gauge("kibubu_review_users_info", "1 if the console has a user", registry=registry).set_function(self._has_user)

    def _has_user(self) -> bool:
        with suppress(ConsoleUserError):
            return bool(self.roster.members())
        return False

    def _highest(self, column: sa.ColumnElement[int]) -> int:
        """Return 0 if the table is empty or cannot be read, so that the other metrics are still served."""
        with suppress(SQLAlchemyError):
            return self.records.scalar(sa.select(sa.func.max(column))) or 0
        return 0

    def close(self) -> None:
        self.logins.close()
        self.index.close()
        self.records.close()
