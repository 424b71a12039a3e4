"""The component's entry point. componentize-py generates the package `wit` from world.wit."""

import sys

import summarize
from wit.exports.wasi.cli_v0_2 import Run, run
from wit.imports.wasi.cli_v0_2.exit import exit_with_code

# The component contains only the modules that are imported at build time, and argparse imports several on first use.
summarize.argument_parser().format_help()


@run.guest
class App(Run):
    def run(self) -> None:
        try:
            code = summarize.main(sys.argv[1:])
        except SystemExit as request:
            # argparse raises this for wrong arguments.
            code = request.code if isinstance(request.code, int) else 1
        # `sys.exit` would report every code other than 0 as 1.
        exit_with_code(code)
