"""Lets asyncua be imported without the packages that do not exist for WASI. Using one of them raises an error."""

import sys
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import NoReturn

# `cryptography` has native code, and `cert_gen` calls it on import. The server needs threads.
PACKAGES = ("cryptography", "asyncua.crypto.cert_gen", "asyncua.server")


class Placeholder(type):
    """A class that can appear in annotations and tables, but cannot be called."""

    def __getattr__(cls, name: str) -> "Placeholder":
        return placeholder(cls.__name__, name)

    def __call__(cls, *_arguments: object, **_options: object) -> NoReturn:
        raise NotImplementedError(f"{cls.__name__} is not available on WASI; use the security policy None")


def placeholder(parent: str, name: str) -> Placeholder:
    if name.startswith("__"):
        raise AttributeError(name)
    return Placeholder(f"{parent}.{name}", (), {})


class Importer(MetaPathFinder, Loader):
    def find_spec(self, name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        is_missing = any(f"{name}.".startswith(f"{package}.") for package in PACKAGES)
        return ModuleSpec(name, self, is_package=True) if is_missing else None

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__getattr__"] = lambda name: placeholder(module.__name__, name)


sys.meta_path.insert(0, Importer())
