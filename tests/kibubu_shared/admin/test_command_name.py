import sys

import pytest

from kibubu_shared.admin.command_name import command_name


@pytest.mark.parametrize(
    ("script", "name"),
    [
        ("{bin}/kibubu", "kibubu"),
        (".venv/bin/kibubu", ".venv/bin/kibubu"),
        ("/opt/my money/bin/kibubu", "'/opt/my money/bin/kibubu'"),
        ("/somewhere/cluster/__main__.py", "python3 -m cluster"),
        ("/somewhere/pytest/__main__.py", "kibubu"),
    ],
)
def test_the_name_is_what_a_shell_needs_to_call_it_again(tmp_path, monkeypatch, script, name):
    (tmp_path / "kibubu").touch(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(sys, "argv", [script.format(bin=tmp_path)])
    monkeypatch.setattr(sys, "orig_argv", ["python3"])
    assert command_name() == name
