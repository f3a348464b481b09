"""`kibubu status` names the setting that differs and the node; a cluster's PIN key is never made anew."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.setup.config_files import prepare
from kibubu_shared.admin.access.certificate_authority import CertificateError
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes.health import setting_differences


def test_the_odd_one_is_named() -> None:
    same = {"fraud.rules": "aa", "tariff.file": "bb"}
    assert setting_differences({"n1": same, "n2": same, "n3": {}}) == []
    assert setting_differences({"n1": same, "n2": same, "n3": same | {"fraud.rules": "ab"}}) == [
        "setting fraud.rules differs between n3 and n1, n2: it must be the same on all nodes"
    ]


@pytest.mark.parametrize("folder", ["ledger", "snapshots"])
def test_a_ledger_whose_pin_key_is_gone_gets_no_other(tmp_path: Path, folder: str) -> None:
    layout = Layout(home=tmp_path / "home", port_base=23_000)
    prepare(layout)
    key = layout.pin_key_file.read_bytes()
    layout.pin_key_file.unlink()
    prepare(layout)  # nothing was made with the first one yet
    assert layout.pin_key_file.read_bytes() != key
    (layout.data_dir("n2") / folder).mkdir()
    layout.pin_key_file.unlink()
    with pytest.raises(CertificateError, match=r"pin\.key is missing, and the PINs in the ledger are made with it"):
        prepare(layout)
    assert not layout.pin_key_file.exists()
