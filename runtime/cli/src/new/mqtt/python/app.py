"""The component's entry point. componentize-py generates the package `wit` from world.wit."""

# The component contains only the modules that are imported at build time. `socket` imports this one on first use.
import encodings.idna  # noqa: F401

# This must precede the libraries that import `ssl`.
import ssl_stand_in  # noqa: F401

# isort: split
import gateway
from componentize_py_types import Err
from wit.exports.wasi.cli_v0_2 import Run, run


@run.guest
class App(Run):
    def run(self) -> None:
        try:
            gateway.main()
        except gateway.ConfigError as error:
            gateway.log.error("%s", error)
            raise Err(None) from None
