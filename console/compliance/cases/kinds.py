"""This module lists the kinds of alert that have their own view. Other kinds show their figures as a table."""

from __future__ import annotations

from console.compliance.cases.views import AlertView

VIEWS: dict[str, AlertView] = {}  # filled by console.app, because the packages that raise alerts import this one
