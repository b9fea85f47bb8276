"""What every command understands: which cluster, how to print, how long to wait.

These options work before and after the verb (`coordctl -o json status`, `coordctl status -o json`),
because nobody remembers which it was. So each command carries its own copy of them, and all copies
write into the one `Settings` of the call.
"""

import functools
import json
import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, TypeVar

import click
from click.core import ParameterSource
from google.protobuf.message import Message

from coord.cli.output import errors as failures
from coord.cli.output.render import WIDTH, harmless
from coord.config.tables import duration_ms
from coord.errors import CoordError
from coord.system import SystemRandomSource
from coord.wire.json import to_json_dict

Told = TypeVar("Told", bound=Message)


def duration(text: str) -> int:
    """A duration as in cluster.toml, in ms."""
    ms = duration_ms(text.replace(" ", ""))
    if ms is None:
        raise click.BadParameter(f"{text!r} is no duration: write for example 1500ms, 3s, 1m30s.")
    return ms


def patience(text: str) -> int:
    """As `duration`, but a number that stands alone means seconds, as everywhere with timeouts."""
    return duration(f"{text}s" if re.fullmatch(r"[\d.]+", text) else text)


@dataclass
class Settings:
    """What was said on the command line and in the environment."""

    endpoints: tuple[str, ...] = ()
    config: Path | None = None
    output: str = "table"
    timeout: int | None = None
    """In ms; None: what the command usually takes."""
    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    token: str = ""
    typed: set[str] = field(default_factory=set)
    """Names of the settings above that came from the command line."""
    words: tuple[str, ...] = ()
    """The whole command line, to tell how to repeat it."""

    @property
    def as_json(self) -> bool:
        return self.output == "json"

    def show(self, told: Told, lines: Callable[[Told], Iterable[str]]) -> None:
        """Prints an answer of the cluster: as one JSON object, or as the lines made of it."""
        if self.as_json:
            self.show_json(to_json_dict(told))
            return
        harmless(told)
        for line in lines(told):
            click.echo(line)

    def show_json(self, told: dict[str, Any]) -> None:
        click.echo(json.dumps(told, indent=2))


@dataclass(frozen=True)
class Change:
    """One wish of an operator to change something."""

    request_id: str
    dry_run: bool

    @property
    def fields(self) -> dict[str, Any]:
        """As every mutating request carries them."""
        return {"request_id": self.request_id, "dry_run": self.dry_run}

    def told(self, sentence: str) -> list[str]:
        """What to print when it went well."""
        return [f"Dry run, nothing changed. Else: {sentence}" if self.dry_run else sentence]


def note(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    """Puts a global option's value where every command finds it."""
    if param.name is None or value is None or value == ():
        return
    settings = ctx.ensure_object(Settings)
    if ctx.get_parameter_source(param.name) is ParameterSource.COMMANDLINE:
        settings.typed.add(param.name)
    elif param.name in settings.typed:
        return
    setattr(settings, param.name, value)


def split_endpoints(ctx: click.Context, param: click.Parameter, value: Sequence[str]) -> None:
    endpoints = tuple(part.strip() for item in value for part in item.split(",") if part.strip())
    for endpoint in endpoints:
        host, _, port = endpoint.rpartition(":")
        if not host or not port.isdigit():
            raise click.BadParameter(f"{endpoint!r} is not HOST:PORT.", ctx, param)
    note(ctx, param, endpoints)


def global_options(*, inner: bool) -> list[click.Option]:
    """The options for one command; `inner`: for all but the outermost, which heeds COORD_*."""

    def option(
        *names: str, env: str, help: str, callback: Callable[..., None] = note, **more: Any
    ) -> click.Option:
        return click.Option(
            names,
            envvar=None if inner else env,
            show_envvar=True,
            expose_value=False,
            callback=callback,
            help=help,
            **more,
        )

    file = click.Path(path_type=Path, dir_okay=False)
    shown = [
        option(
            "-e",
            "--endpoints",
            env="COORD_ENDPOINTS",
            multiple=True,
            metavar="HOST:PORT,...",
            callback=split_endpoints,
            help="Nodes to ask; whichever answers does."
            " Default: those of --config, of ./cluster.toml, or loopback's 7101-7103.",
        ),
        option(
            "--config",
            env="COORD_CONFIG",
            type=file,
            metavar="FILE",
            help="A cluster.toml to take the nodes' addresses from.",
        ),
        option(
            "-o",
            "--output",
            env="COORD_OUTPUT",
            type=click.Choice(["table", "json"]),
            help="json: one object with everything that is known.",
        ),
        option(
            "--timeout",
            env="COORD_TIMEOUT",
            type=patience,
            metavar="DURATION",
            help="Give up after this long, for example 5s.",
        ),
    ]
    secured = [
        option(
            "--ca", env="COORD_CA", type=file, help="Certificate that the nodes' are signed by."
        ),
        option("--cert", env="COORD_CERT", type=file, help="Your certificate."),
        option("--key", env="COORD_KEY", type=file, help="Your certificate's private key."),
        option("--token", env="COORD_TOKEN", help="Your token, instead of a certificate."),
    ]
    return [*shown, *secured]


BRIEFLY = {
    "endpoints": "Nodes to ask.",
    "config": "A cluster.toml to take them from.",
    "output": "How to print.",
    "timeout": "Give up after this long.",
}
"""What an inner command's help tells of the global options; `coordctl --help` tells the rest."""


class _Everywhere(click.Command):
    """A command that knows the global options."""

    def __init__(self, *args: Any, **settings: Any) -> None:
        super().__init__(*args, **settings)
        self.params = [*self.params, *global_options(inner=True)]

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        own: list[tuple[str, str]] = []
        everywhere: list[tuple[str, str]] = []
        for param in self.get_params(ctx):
            record = param.get_help_record(ctx)
            if record is None or isinstance(param, click.Argument):
                continue
            if param.expose_value:
                own.append(record)
            elif param.name in BRIEFLY:
                everywhere.append((record[0], BRIEFLY[param.name]))
        for title, records in (("Options", own), ("Options of every command", everywhere)):
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)


class Verb(_Everywhere):
    """A command that does something, and tells an error in coordctl's way."""

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except CoordError as error:
            failures.tell(error, ctx)
            ctx.exit(failures.exit_code(error))


WHOLE = 200
"""Characters of a command's first sentence: it is told to its end, on two lines if it must."""


class Noun(_Everywhere, click.Group):
    """Several verbs for one thing."""

    command_class = Verb

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl(
                [(name, told.get_short_help_str(WHOLE)) for name, told in self.commands.items()]
            )
        super().format_options(ctx, formatter)


class Root(Noun):
    """The outermost command: its help shows the others in sections, in the order of their use."""

    def __init__(
        self, *args: Any, sections: Mapping[str, Sequence[click.Command]], **settings: Any
    ) -> None:
        super().__init__(*args, **settings)
        outer = {option.name: option for option in global_options(inner=False)}
        self.params = [outer.get(param.name, param) for param in self.params]
        self.context_settings["max_content_width"] = WIDTH
        self.sections = sections
        for command in (command for commands in sections.values() for command in commands):
            self.add_command(command)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.ensure_object(Settings).words = tuple(args)
        # https://no-color.org: colour is left out for whoever sets this, whatever its value.
        if os.environ.get("NO_COLOR"):
            ctx.color = False
        return super().parse_args(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        for title, commands in self.sections.items():
            with formatter.section(title):
                formatter.write_dl(
                    [(one.name or "", one.get_short_help_str(WHOLE)) for one in commands]
                )
        records = [param.get_help_record(ctx) for param in self.get_params(ctx)]
        with formatter.section("Options of every command, before or after it"):
            formatter.write_dl([record for record in records if record])


def changes(verb: Callable[..., Any]) -> Callable[..., Any]:
    """For every command that changes the cluster: its options, handed over as one `Change`."""

    @click.option("--dry-run", is_flag=True, help="Check everything, change nothing.")
    @click.option(
        "--request-id",
        metavar="ID",
        help="Names this wish: done once, however often it is asked for. Made up if left out.",
    )
    @functools.wraps(verb)
    def with_change(*args: Any, request_id: str | None, dry_run: bool, **more: Any) -> Any:
        change = Change(request_id or SystemRandomSource().token(12).hex(), dry_run)
        return verb(*args, change=change, **more)

    return with_change
