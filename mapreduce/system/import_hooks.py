"""Calls a function when a module is imported, without importing it.

Shell: adds a finder to `sys.meta_path`.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

Hook = Callable[[ModuleType], None]
Enclosure = Callable[[], AbstractContextManager[None]]


def after_import(hooks: Mapping[str, Hook]) -> None:
    """Give each named module to its hook: now if it is imported, and after each later import."""
    imported = [name for name in hooks if sys.modules.get(name) is not None]
    sys.meta_path.insert(0, _Finder(hooks))
    for name in imported:
        hooks[name](sys.modules[name])


@contextmanager
def around_imports(names: Iterable[str], enclosure: Enclosure) -> Iterator[None]:
    """Within the block, run the code of these modules in a context."""
    finder = _Finder(dict.fromkeys(names, lambda _: None), enclosure)
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        with suppress(ValueError):  # user code may have replaced the list
            sys.meta_path.remove(finder)


class _Finder:
    def __init__(self, hooks: Mapping[str, Hook], enclosure: Enclosure = nullcontext) -> None:
        self._hooks = hooks
        self._enclosure = enclosure

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name not in self._hooks:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            spec: Any = finder.find_spec(name, path, target) if hasattr(finder, "find_spec") else None
            if spec is not None:
                if spec.loader is not None:
                    spec.loader = _Loader(spec, self._hooks[name], self._enclosure)
                return spec  # type: ignore[no-any-return]
        return None


class _Loader:
    """Stands in for a spec's loader until the module runs."""

    def __init__(self, spec: ModuleSpec, hook: Hook, enclosure: Enclosure) -> None:
        self._spec = spec
        self._enclosure = enclosure
        self._loader: Any = spec.loader
        self._hook = hook

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._spec.loader = module.__loader__ = self._loader
        with self._enclosure():
            self._loader.exec_module(module)
        self._hook(module)
