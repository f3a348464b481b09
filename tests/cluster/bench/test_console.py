import re

import pytest

from cluster.bench import console
from tests.console.postgres import reachable_folder


@pytest.mark.long
@pytest.mark.parametrize("database", [[], ["--postgresql"]], ids=["sqlite", "postgresql"])
def test_the_index_is_generated_once_and_measured(database, capsys, monkeypatch):
    monkeypatch.setattr(console, "_POSTGRESQL_SETTINGS", ())
    with reachable_folder() as folder:
        arguments = [str(folder), "--accounts=1000", "--payments=5000", "--index-only", *database]
        console.main([*arguments, "--intake=0"])
        assert "generated 5,000 payments" in capsys.readouterr().out
        console.main([*arguments, "--intake=500"])
    report = capsys.readouterr().out
    assert "generated" not in report
    assert "took in 500 more payments" in report
    assert re.search(r"^payments of the busy paybill  .* 51 rows$", report, re.MULTILINE)
