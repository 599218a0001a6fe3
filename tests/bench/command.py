"""The flags, error handling and temporary directory of a benchmark's script."""

import argparse
import signal
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from processes import BenchError, raise_file_limit


def parser(name: str, description: str | None) -> argparse.ArgumentParser:
    flags = argparse.ArgumentParser(prog=f"tests/bench/{name}", description=description)
    flags.add_argument(
        "--causeway", type=Path, metavar="FILE", help="the binary (built first by deploy/build)"
    )
    flags.add_argument(
        "--install", action="store_true", help="as root: install missing tools with apt-get"
    )
    return flags


def add_number(flags: argparse.ArgumentParser, name: str, default: int, what: str) -> None:
    text = f"{what} ({default})"
    flags.add_argument(name, type=positive, default=default, metavar="N", help=text)


def positive(text: str) -> int:
    value = int(text)
    if value <= 0:
        raise argparse.ArgumentTypeError(f"{text} must be greater than 0")
    return value


def progress(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def run(bench: Callable[[argparse.Namespace, str], None], arguments: argparse.Namespace) -> int:
    """Calls `bench` with a temporary directory, and returns the exit code."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    raise_file_limit()
    try:
        with tempfile.TemporaryDirectory(prefix="causeway-bench-") as workdir:
            bench(arguments, workdir)
    except BenchError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0
