"""The component's entry point. componentize-py generates `wit_world` from world.wit."""

import sys

import summarize
from wit_world import exports
from wit_world.imports.exit import exit_with_code

# The component contains only the modules that are imported at build time, and argparse imports several on first use.
summarize.argument_parser().format_help()


class Run(exports.Run):
    def run(self) -> None:
        try:
            code = summarize.main(sys.argv[1:])
        except SystemExit as request:
            # argparse raises this for wrong arguments.
            code = request.code if isinstance(request.code, int) else 1
        # `sys.exit` would report every code other than 0 as 1.
        exit_with_code(code)
