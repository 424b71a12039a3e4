"""The component's entry point. componentize-py generates `wit_world` from world.wit."""

# The component contains only the modules that are imported at build time. `socket` imports this one on first use.
import encodings.idna  # noqa: F401

# This must precede the libraries that import `ssl`.
import ssl_stand_in  # noqa: F401

# isort: split
import gateway
from componentize_py_types import Err
from wit_world import exports


class Run(exports.Run):
    def run(self) -> None:
        try:
            gateway.main()
        except gateway.ConfigError as error:
            gateway.log.error("%s", error)
            raise Err(None) from None
