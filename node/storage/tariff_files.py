"""Reads tariffs from files. The pure parser is in node/payments/tariffs."""

from __future__ import annotations

from pathlib import Path

from kibubu_shared.process.saved_text import text_of
from node.payments import tariffs
from node.payments.tariffs import DatedTariffs, Tariff, TariffError, tariff_of

SAMPLE_FOLDER = Path(tariffs.__file__).parent


def load_tariffs(path: Path | None = None) -> DatedTariffs:
    """Load one tariff file, every *.toml in a folder, or the sample by default. Raise TariffError on failure."""
    folder = path or SAMPLE_FOLDER
    files = sorted(folder.glob("*.toml")) if folder.is_dir() else [folder]
    if not files:
        raise TariffError(f"{folder}: holds no tariff (*.toml)")
    return DatedTariffs.of(_load(file) for file in files)


def _load(path: Path) -> Tariff:
    try:
        return tariff_of(text_of(path.read_bytes()).encode(), path.name)
    except (OSError, UnicodeDecodeError) as error:
        raise TariffError(f"{path.name}: {error}") from error
