"""Runs Python programs that use the SDK, each in its own process group."""

import os
import signal
import subprocess
import sys
import textwrap
from contextlib import suppress
from pathlib import Path

from tests.support.requirements import unavailable
from tools.polling import wait_for


def find_python(version):
    if sys.version.startswith(f"{version}."):
        return sys.executable
    python = Path(sys.prefix, f"python{version}/bin/python")
    if not python.exists():
        unavailable(f"needs Python {version}: install it or micromamba, and run scripts/setup")
    return python


class Program:
    def __init__(self, arguments, log, variables, python=sys.executable):
        self._log = log
        with log.open("w") as output:
            self.process = subprocess.Popen(
                [python, *arguments],
                cwd=log.parent,
                stdout=output,
                stderr=output,
                env={**os.environ, "PYTHONUNBUFFERED": "1", **variables},
                start_new_session=True,
            )

    def output(self):
        return self._log.read_text()

    def expect(self, text, times=1):
        wait_for(
            lambda: self.output().count(text) >= times or self.process.poll() is not None,
            self.output,
        )
        assert self.output().count(text) >= times, self.output()

    def finish(self, status=0):
        wait_for(lambda: self.process.poll() is not None, self.output)
        assert self.process.returncode == status, self.output()
        return self.output()

    def terminate(self, status=0):
        self.process.terminate()
        return self.finish(status)


class Programs:
    def __init__(self, folder, endpoints):
        self.folder = folder
        self._variables = {"COORD_ENDPOINTS": ",".join(endpoints)}
        self._started = []

    def start(self, *arguments, python=sys.executable, **variables):
        log = self.folder / f"{len(self._started)}.log"
        self._started.append(Program(arguments, log, self._variables | variables, python))
        return self._started[-1]

    def script(self, source, *arguments, python=sys.executable):
        (self.folder / "script.py").write_text(textwrap.dedent(source))
        # From 3.12 on, Python warns a script that forks with threads, as some do on purpose.
        quiet = "-Wignore:This process:DeprecationWarning"
        return self.start(quiet, "script.py", *arguments, python=python)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for program in self._started:
            with suppress(ProcessLookupError):
                os.killpg(program.process.pid, signal.SIGKILL)
            program.process.wait()
