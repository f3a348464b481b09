"""Provides stand-ins for the slow modules that many commands use. Each imports its module when it is first used.

`kibubu --help` imports every command, and must not load gRPC or any other library. A module that only one or two
functions need is imported inside them instead. Type checkers see the real modules, so add a module to both lists.
"""

# ruff: noqa: F401
# mypy: implicit-reexport

from __future__ import annotations

import importlib
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kibubu.bulk.v1 import bulk_pb2
    from kibubu.business.v1 import callbacks_pb2, keys_pb2, operations_pb2
    from kibubu.config.v1 import config_pb2
    from kibubu.customers.v1 import personal_data_pb2
    from kibubu.ledger.v1 import ledger_pb2
    from kibubu.overdraft.v1 import overdraft_pb2
    from kibubu.rails.v1 import rails_pb2

    from cluster.commands import bulk_views
    from cluster.fraud import models, review
    from cluster.host import bootstrap, ca_rotation, generation, plan_state
    from cluster.host import keys as host_keys
    from cluster.host import plan as host_plan
    from cluster.operations import (
        accounts,
        credentials,
        documents,
        imports,
        inspection,
        labels,
        lifecycle,
        payments,
        personal_data,
        proposals,
        reconciliation,
        records,
    )
    from cluster.operations import backups as backup_program
    from cluster.operations import rails as partner_payments
    from cluster.setup import config_files, demo, edges, initial_data, products, sandbox
    from fraud import commands as fraud_commands
    from kibubu_shared.admin import batches, calls, overdrafts
    from kibubu_shared.admin.access import certificates, console_users
    from kibubu_shared.admin.nodes import health, processes, services
    from kibubu_shared.admin.reports import books
    from node.ledger import columns as ledger_columns

_BY_PACKAGE = {
    "cluster.commands": ["bulk_views"],
    "cluster.fraud": ["models", "review"],
    "cluster.host": ["bootstrap", "ca_rotation", "generation", "plan_state"],
    "cluster.operations": [
        "accounts",
        "credentials",
        "documents",
        "imports",
        "inspection",
        "labels",
        "lifecycle",
        "payments",
        "personal_data",
        "proposals",
        "reconciliation",
        "records",
    ],
    "cluster.setup": ["config_files", "demo", "edges", "initial_data", "products", "sandbox"],
    "kibubu.bulk.v1": ["bulk_pb2"],
    "kibubu.business.v1": ["callbacks_pb2", "keys_pb2", "operations_pb2"],
    "kibubu.config.v1": ["config_pb2"],
    "kibubu.customers.v1": ["personal_data_pb2"],
    "kibubu.ledger.v1": ["ledger_pb2"],
    "kibubu.overdraft.v1": ["overdraft_pb2"],
    "kibubu.rails.v1": ["rails_pb2"],
    "kibubu_shared.admin": ["batches", "calls", "overdrafts"],
    "kibubu_shared.admin.access": ["certificates", "console_users"],
    "kibubu_shared.admin.nodes": ["health", "processes", "services"],
    "kibubu_shared.admin.reports": ["books"],
}
_RENAMED = {
    "host_keys": "cluster.host.keys",
    "host_plan": "cluster.host.plan",
    "partner_payments": "cluster.operations.rails",
    "backup_program": "cluster.operations.backups",
    "fraud_commands": "fraud.commands",
    "ledger_columns": "node.ledger.columns",
}


@dataclass(frozen=True)
class _LazyModule:
    _path: str

    def __getattr__(self, name: str) -> object:
        return getattr(importlib.import_module(self._path), name)


globals().update({name: _LazyModule(f"{package}.{name}") for package, names in _BY_PACKAGE.items() for name in names})
globals().update({name: _LazyModule(path) for name, path in _RENAMED.items()})
