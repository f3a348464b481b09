"""The store's variables are read as systemd reads them, or not at all."""

import pytest

from cluster.errors import CommandError
from cluster.operations.backups import variables_in


def test_plain_and_quoted_values(tmp_path):
    (tmp_path / "env").write_text("# a comment\nA=s3:http://x/y#=\n\nB='two $words\\'\nC=\"it's\"\nD=\n")
    assert variables_in(tmp_path / "env") == {"A": "s3:http://x/y#=", "B": "two $words\\", "C": "it's", "D": ""}


@pytest.mark.parametrize("line", ["export A=secret", "A=se\\cret", "A='secret", "A=secret # why"])
def test_another_form_is_refused_without_showing_it(tmp_path, line):
    (tmp_path / "env").write_text(f"\n{line}\n")
    with pytest.raises(CommandError, match=r"line 2: must be NAME=value or NAME='value'$"):
        variables_in(tmp_path / "env")
