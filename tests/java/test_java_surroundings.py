"""The Java SDK in a process that exits, lacks memory or threads, or is set up in another way."""

import asyncio
import secrets
import shutil
import socket
import tempfile
import zipfile
from contextlib import suppress
from pathlib import Path

import pytest

import coord
from tests.support.java.build import maven
from tests.support.java.processes import (
    GROUP,
    LONG_LEASE,
    TERMINATED,
    extended,
    one_node,
    standby,
    switch_over,
    until_printed,
    until_recorded,
)
from tests.support.requirements import require, unavailable
from tools.conformance.java import SDK
from tools.harness.secure_cluster import SecureCluster
from tools.polling import eventually

pytestmark = [pytest.mark.slow, pytest.mark.needs("javac", "maven")]

SHORT_LEASE = GROUP + 'lease = "6s"\n'
PROGRAMS = "invalid.coord.programs"


@pytest.mark.parametrize(
    ("closing", "caller"),
    [
        ("client", "work"),
        extended("membership", "work"),
        extended("interruption", "work"),
        extended("nested", "work"),
        extended("client", "helper"),
    ],
)
async def test_closing_neither_awaits_nor_releases_work_that_exits(
    tmp_path, stack, start, jars, closing, caller
):
    cluster = await one_node(stack, tmp_path, SHORT_LEASE + 'release_timeout = "1s"\n')
    process = await start(cluster, "-cp", f"{jars}/*", f"{PROGRAMS}.Exits", closing, caller)
    await until_printed(process, "working under")
    successor = await standby(stack, cluster)
    process.stdin.write(b"1")
    await until_printed(process, "^closed")
    await asyncio.sleep(2)  # The hook outlasts the release timeout.
    assert not successor.terms()
    process.stdin.write(b"2")
    await until_printed(process, "cleaned up")
    assert await process.wait() == 3
    await until_recorded(cluster, "expired")


@pytest.mark.extended
async def test_a_hook_that_waits_for_work_that_exits_is_ended(tmp_path, stack, start, jars):
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP)
    process = await start(cluster, "-cp", f"{jars}/*", f"{PROGRAMS}.Exits", "never", "work")
    process.stdin.write(b"1")
    await until_printed(process, "a shutdown hook does not return")
    assert await process.wait() == 70


@pytest.mark.extended
async def test_no_command_outlives_a_hook_that_gives_up(tmp_path, stack, start, jars):
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP)
    program = ("-cp", f"{jars}/*", f"{PROGRAMS}.Shortages", "heap", "lock", "stuck")
    process = await start(cluster, *program)
    await until_printed(process, "working under")
    process.terminate()
    async with asyncio.timeout(60):  # The output ends only when the descendants have.
        assert b"went on" not in await process.stdout.read()
    assert await process.wait() == TERMINATED


@pytest.mark.extended
@pytest.mark.parametrize("caller", ["main", "job"])
async def test_no_command_outlives_a_close_that_gives_up(tmp_path, stack, start, jars, caller):
    cluster = await one_node(stack, tmp_path, SHORT_LEASE)
    process = await start(cluster, "-cp", f"{jars}/*", f"{PROGRAMS}.ExitsBesideACommand", caller)
    while not (line := await process.stdout.readline()).startswith(b"working in"):
        assert line
    command = int(line.split()[-1])
    assert runs(command)
    process.stdin.write(b"1")
    async with coord.lock("payments", endpoints=cluster.endpoints, timeout_ms=90_000):
        assert not runs(command)


def runs(pid):
    with suppress(FileNotFoundError, ProcessLookupError):
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())  # That of a zombie is empty.
    return False


@pytest.fixture
def short_of(stack, start, jars):
    """Starts a program that runs out of "heap" or "threads" on request."""

    def short_of(resource, cluster, *arguments):
        folder, prefix = jars, ()
        if resource == "threads":  # The limit is for all processes of a user, other than root.
            require("root")
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            shutil.copytree(jars, folder, dirs_exist_ok=True)
            folder.chmod(0o755)
            user = (f"--reuid={2**20 + secrets.randbelow(2**20)}", "--regid=65534")
            prefix = ("prlimit", "--nproc=70", "setpriv", *user, "--clear-groups")
        program = ("-Xmx24m", "-Xlog:disable", "-cp", f"{folder}/*", f"{PROGRAMS}.Shortages")
        return start(cluster, *program, resource, *arguments, prefix=prefix, cwd=folder)

    return short_of


async def exhaust(process):
    process.stdin.write(b"1")
    await until_printed(process, "nothing is left")


@pytest.mark.parametrize(
    ("call", "work"), [("run", "waits"), extended("join", "sleeps"), extended("join", "allocates")]
)
async def test_work_stops_and_starts_again_when_the_heap_is_full(
    tmp_path, stack, short_of, call, work
):
    cluster = await one_node(stack, tmp_path, SHORT_LEASE)
    process = await short_of("heap", cluster, call, work)
    term = await until_printed(process, "working under")
    process.stdin.write(b"1")
    await until_recorded(cluster, "expired released unhealthy")
    process.stdin.write(b"2")
    await until_printed(process, "the work has stopped")
    while await until_printed(process, "working under") == term:
        pass  # A late renewal has saved the term while the heap was filling.


@pytest.mark.extended
@pytest.mark.parametrize(("resource", "lease", "seconds"), [("heap", 40, 3), ("threads", 6, 15)])
async def test_a_shortage_costs_no_lock(tmp_path, stack, short_of, resource, lease, seconds):
    cluster = await one_node(stack, tmp_path, GROUP + f'lease = "{lease}s"\n')
    process = await short_of(resource, cluster, "lock", "waits")
    await until_printed(process, "working under")
    await exhaust(process)
    await asyncio.sleep(seconds)
    process.stdin.write(b"2")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(until_printed(process, "the work has stopped"), lease * 2 / 3)
    assert process.returncode is None


@pytest.mark.extended
async def test_a_member_without_threads_hands_over_and_gives_up_its_next_term(
    tmp_path, stack, short_of
):
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP)
    process = await short_of("threads", cluster, "run", "sleeps")
    await until_printed(process, "working under")
    successor = await standby(stack, cluster)
    await exhaust(process)
    await switch_over(cluster)
    await eventually(successor.terms)
    await until_printed(process, "the work has stopped")
    await successor.close()
    await until_printed(process, "the work has no thread")
    process.stdin.write(b"2")
    assert await until_printed(process, "working under")


@pytest.mark.parametrize(
    ("resource", "work"),
    [("threads", "stuck-with-its-log"), extended("heap", "stuck"), extended("threads", "stuck")],
)
async def test_stuck_work_ends_the_process_and_says_why_despite_a_shortage(
    tmp_path, stack, short_of, resource, work
):
    cluster = await one_node(stack, tmp_path, SHORT_LEASE)
    process = await short_of(resource, cluster, "lock", work)
    await until_printed(process, "working under")
    await exhaust(process)
    await cluster.kill("n1")
    await until_printed(process, "exiting, because the work has not stopped in time")
    async with asyncio.timeout(60):  # The output ends only when the descendants have.
        assert b"went on" not in await process.stdout.read()
    assert await process.wait() == 70


async def forward_from_ipv6(stack, endpoint):
    """Returns the port."""

    async def copy(reader, writer):
        try:
            while data := await reader.read(65536):
                writer.write(data)
        finally:
            writer.close()

    async def forward(reader, writer):
        answers, requests = await asyncio.open_connection(*endpoint.split(":"))
        await asyncio.gather(copy(reader, requests), copy(answers, writer), return_exceptions=True)

    try:
        server = await asyncio.start_server(forward, "::1", 0, family=socket.AF_INET6)
    except OSError:
        unavailable("needs IPv6")
    stack.callback(server.close)
    return server.sockets[0].getsockname()[1]


def merge_jars(jars, target):
    """Keeps the first of several files with one name, as the shade plugin does."""
    with zipfile.ZipFile(target, "w") as merged:
        merged.writestr("META-INF/services/io.grpc.NameResolverProvider", "")
        for jar in sorted(jars.glob("*.jar"), reverse=True):
            with zipfile.ZipFile(jar) as source:
                for name in set(source.namelist()) - set(merged.namelist()):
                    merged.writestr(name, source.read(name))
    return target


async def test_a_merged_jar_reaches_any_form_of_host_with_tls(tmp_path, stack, start, jars):
    cluster = SecureCluster(tmp_path, LONG_LEASE, hosts=["::1", "coord_1"])
    await stack.enter_async_context(cluster)
    port = await forward_from_ipv6(stack, cluster.endpoints[0])
    (tmp_path / "hosts").write_text("::1 coord_1\n")
    options = (f"-Djdk.net.hosts.file={tmp_path}/hosts", "-cp", merge_jars(jars, tmp_path / "jar"))
    for host in "[::1]", "coord_1":
        access = cluster.variables("member") | {"COORD_ENDPOINTS": f"{host}:{port}"}
        program = (f"{PROGRAMS}.Events", "payments", "lock", "unclosed")
        process = await start(cluster, *options, *program, **access)
        output, _ = await process.communicate()
        assert process.returncode == 0, output


@pytest.mark.extended
@pytest.mark.parametrize(
    ("version", "works"),
    [("3.21.12", False), ("3.25.0", True), ("4.26.1", False), ("4.27.4", True)],
)
async def test_another_protobuf_works_or_is_refused(tmp_path, stack, start, jars, version, works):
    artifact = f"-Dartifact=com.google.protobuf:protobuf-java:{version}"
    maven("dependency:copy", artifact, f"-DoutputDirectory={tmp_path}", cwd=SDK)
    others = (jar for jar in jars.glob("*.jar") if not jar.name.startswith("protobuf-java"))
    path = ":".join(map(str, (tmp_path / f"protobuf-java-{version}.jar", *others)))
    cluster = await one_node(
        stack, tmp_path, LONG_LEASE + '[[group]]\nname = "aWatchFollowsThePrimary"\n'
    )
    process = await start(cluster, "-cp", path, f"{PROGRAMS}.Cases", "aWatchFollowsThePrimary")
    await until_printed(process, "passed" if works else "it needs protobuf-java")
    assert await process.wait() == (not works)
