"""Builds kibubu-client from the root project: kibubu_client, and stubs that also work with older gRPC libraries."""

from __future__ import annotations

import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

_HERE = Path(__file__).resolve().parent
_IN_SDIST = "source"
_ROOT = _HERE / _IN_SDIST if (_HERE / _IN_SDIST).is_dir() else _HERE.parents[2]
_TYPED = "kibubu_client/py.typed"


class Metadata(MetadataHookInterface):
    def update(self, metadata: dict[str, Any]) -> None:
        project = tomllib.loads((_ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
        metadata["version"] = project["version"]


class Files(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._stubs = Path(tempfile.mkdtemp())
        protos = _find("proto/kibubu/**/*.proto")
        sources = _find("kibubu_client/**/*.py", _TYPED, "proto/gen/kibubu/**/*.pyi")
        files = build_data["force_include"]
        if self.target_name == "sdist":
            files.update({str(_ROOT / name): f"{_IN_SDIST}/{name}" for name in (*sources, *protos, "pyproject.toml")})
            return
        outputs = [f"--python_out={self._stubs}", f"--grpc_python_out={self._stubs}"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-Iproto", *outputs, *protos], cwd=_ROOT, check=True)
        (self._stubs / "kibubu" / "py.typed").touch()
        files.update({str(_ROOT / name): name.removeprefix("proto/gen/") for name in sources})
        files[str(self._stubs / "kibubu")] = "kibubu"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        shutil.rmtree(self._stubs)


def _find(*patterns: str) -> list[str]:
    return sorted(path.relative_to(_ROOT).as_posix() for pattern in patterns for path in _ROOT.glob(pattern))
