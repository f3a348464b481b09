"""Keeps the import paths of release 0.3.0 working: `node.service.products.NAME` is the module `node.products.NAME`."""

from __future__ import annotations

import importlib
import sys
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

__path__: list[str] = []  # This makes the module a package, whose modules only `_Moved` finds.


class _Moved(MetaPathFinder, Loader):
    """Gives a product's module its old name too. Loading the file again would declare its records twice."""

    def find_spec(self, name: str, *_: object, **__: object) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name.startswith(f"{__name__}.") else None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = importlib.import_module(module.__name__.replace(__name__, "node.products", 1))


sys.meta_path.insert(0, _Moved())
