"""A PaySim log that has been through a spreadsheet."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest

from fraud import DataError
from fraud.paysim.frames import readable
from fraud.paysim.reading import blocks
from tests.kibubu_shared.tables.savings import SAVINGS, saved

LOG = """step,type,amount,nameOrig,oldbalanceOrg,nameDest,oldbalanceDest,isFraud
1,TRANSFER,1200.50,C1,5000,C2,0,0
2,cash-out,7,C2,1.2005E3,M3,0,TRUE"""


def read(path: Path) -> list[tuple[int, ...]]:
    with readable(path) as file:
        first, second = blocks(file)
    assert first.destination == second.origin
    return [
        (b.type[0], b.amount_minor[0], b.origin_balance_minor[0], b.is_merchant[0], b.fraud[0]) for b in (first, second)
    ]


@pytest.mark.parametrize("way", SAVINGS)
def test_every_way_of_saving(tmp_path: Path, way: str) -> None:
    assert read(saved(tmp_path, LOG, way)) == [(5, 1_200_50, 5_000_00, 0, 0), (2, 7_00, 1_200_50, 1, 1)]


def test_thousands_and_totals(tmp_path: Path) -> None:
    assert read(saved(tmp_path, LOG.replace("1200.50", '"1,200.50"') + "\nTotal,,1207.50"))[0][1] == 1_200_50
    with pytest.raises(DataError, match=r"line 3: amount: '1\.200' may be 1200"):
        read(
            saved(
                tmp_path,
                LOG.replace(",", ";").replace("1200.50", "1.200").replace("1.2005E3", "9").replace("\n", "\n\n"),
            )
        )


def test_a_bomb_is_not_unpacked(tmp_path: Path) -> None:
    path = tmp_path / "log.csv.gz"
    path.write_bytes(gzip.compress(bytes(3 << 20)))
    with pytest.raises(DataError, match="expands far more than a payment log"):
        read(path)
