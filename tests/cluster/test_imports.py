"""The `kibubu` command starts without the libraries that only a few of its commands need."""

import subprocess
import sys


def test_slow_libraries_are_imported_only_when_needed() -> None:
    command = [sys.executable, "-c", "import sys, cluster.cli; print(*sys.modules)"]
    imported = set(subprocess.check_output(command, text=True).split())
    assert "click" in imported
    assert not imported & {"catboost", "fpdf", "matplotlib", "numba", "pandas", "phonenumbers", "sklearn"}
