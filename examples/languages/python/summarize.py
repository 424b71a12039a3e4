"""Writes the count, median and range of each sensor's readings, from CSV to JSON."""

import argparse
import csv
import json
import statistics
import sys
import time
from collections import defaultdict
from pathlib import Path


def read_values(readings: Path) -> dict[str, list[float]]:
    """Returns the values of each sensor in a file with rows of the form `sensor,value`."""
    values: dict[str, list[float]] = defaultdict(list)
    with readings.open(encoding="utf-8", newline="") as file:
        for sensor, value in filter(None, csv.reader(file)):
            values[sensor].append(float(value))
    return values


def write_summary(readings: Path, output: Path) -> None:
    """Replaces the summary atomically, because the program can be stopped at any point."""
    summary = {
        sensor: {"count": len(values), "min": min(values), "median": statistics.median(values), "max": max(values)}
        for sensor, values in read_values(readings).items()
    }
    temporary = output.with_name(f"{output.name}.tmp")
    temporary.write_text(json.dumps(summary, sort_keys=True) + "\n", encoding="utf-8")
    temporary.replace(output)
    print(f"{len(summary)} sensors, wrote {output}", flush=True)


def argument_parser() -> argparse.ArgumentParser:
    """Returns the parser for the command line."""
    parser = argparse.ArgumentParser(prog="summarize", description=__doc__)
    parser.add_argument("--every", type=float, default=0, metavar="SECONDS", help="repeat at this interval")
    parser.add_argument("readings", type=Path)
    parser.add_argument("output", type=Path)
    return parser


def main(arguments: list[str]) -> int:
    """Returns the exit code: 3 if a file cannot be read, parsed or written."""
    options = argument_parser().parse_args(arguments)
    while True:
        try:
            write_summary(options.readings, options.output)
        except (OSError, ValueError, csv.Error) as error:
            print(f"summarize: {error}", file=sys.stderr)
            return 3
        if options.every <= 0:
            return 0
        time.sleep(options.every)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
