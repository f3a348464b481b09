"""Builds kibubu-host from the root project, so that lists of files and versions are not duplicated."""

from __future__ import annotations

import os
import re
import runpy
import tomllib
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.builders.wheel import WheelBuilder
from hatchling.metadata.plugin.interface import MetadataHookInterface

_HERE = Path(__file__).resolve().parent
_IN_SDIST = "source"
_OMITTED = ("cluster/bench/", "cluster/chaos/", "cluster/harness/")  # Production hosts run no benchmark or chaos test.
_ROOT = _HERE / _IN_SDIST if (_HERE / _IN_SDIST).is_dir() else _HERE.parents[2]


class Metadata(MetadataHookInterface):
    def update(self, metadata: dict[str, Any]) -> None:
        project = tomllib.loads((_ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
        extras = runpy.run_path(str(_ROOT / "kibubu_shared/process/extras.py"))
        of_extras = [pin for extra, pins in project["optional-dependencies"].items() if extra != "dev" for pin in pins]
        pins = {re.split(r"[\[=]", pin)[0]: pin for pin in (*project["dependencies"], *of_extras)}
        optional = {name for names in extras["LIBRARIES"].values() for name in names}
        metadata.update({key: project[key] for key in ("version", "requires-python", "classifiers")})
        metadata["dependencies"] = [pin for name, pin in pins.items() if name not in optional]
        metadata["optional-dependencies"] = {
            extra: sorted({pins[name] for name in names}) for extra, names in extras["OF_HOSTS"].items()
        }


class Files(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        included = WheelBuilder(str(_ROOT)).recurse_included_files()
        files = {one.path: one.distribution_path for one in included if not one.distribution_path.startswith(_OMITTED)}
        if self.target_name == "sdist":
            sources = [*map(Path, files), _ROOT / "pyproject.toml"]
            files = {str(path): f"{_IN_SDIST}/{path.relative_to(_ROOT)}" for path in sources}
        elif kernels := os.environ.get("KIBUBU_WHEEL_KERNELS"):  # `make wheels` fills this folder.
            files |= {str(path): str(path.relative_to(kernels)) for path in Path(kernels).rglob("kernels-*/*")}
        build_data["force_include"].update(files)
