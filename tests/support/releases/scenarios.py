"""How to run each released program, and how to see that it works."""

import re
import signal
import socket
import sqlite3
from contextlib import closing

import grpc

import coord.sync
from coord.api.v1 import admin_pb2, admin_pb2_grpc
from coord.deployment.databases.driver_settings import DriverTarget, postgres_url
from tests.support import pki
from tests.support.client.programs import Programs
from tools.polling import TIMEOUT_S, wait_for

GROUPS = ("payments", "workers", "shards", "reports")
CTRL_C = -signal.SIGINT
"""The status of a program that has no handler for SIGTERM, and is interrupted instead."""
SCENARIOS = {}
"""By the files of a program, of which the first is passed to the scenario."""


def runs(*programs):
    def register(scenario):
        SCENARIOS.update({tuple(files.split()): scenario for files in programs})
        return scenario

    return register


class Host(Programs):
    """A folder with a release's programs, and a cluster that nothing else uses meanwhile."""

    def __init__(self, folder, endpoints):
        super().__init__(folder, endpoints)
        self.endpoints = endpoints

    def read(self, name):
        return (self.folder / name).read_text()

    def write(self, name, text):
        (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / name).write_text(text)

    def sql(self, database, statement):
        connection = sqlite3.connect(self.folder / database, timeout=TIMEOUT_S)
        with closing(connection), connection:
            return connection.execute(statement).fetchall()

    def with_our_addresses(self, name):
        return re.sub(r"[\d.]+:710\d", self.endpoints[0], self.read(name))

    def member(self, group):
        return coord.sync.Member(group, "other", endpoints=self.endpoints)

    def hand_over(self, program, works="in term {}\n", *, group="payments", status=0):
        """Takes a program through a switchover, a switchback and SIGTERM. `works` is what it
        prints when it works under a term, or a function that tells whether it does."""

        def working():
            assert program.process.poll() is None, program.output()
            if (primary := client.primary(group)) is None:
                return False
            if callable(works):
                return works(primary)
            return works.format(primary.term) in program.output()

        with coord.sync.Client(self.endpoints) as client:
            wait_for(working, program.output, interval_s=0.1)
            with self.member(group) as other, grpc.insecure_channel(self.endpoints[0]) as channel:
                switch = admin_pb2_grpc.AdminServiceStub(channel).Switchover
                request = admin_pb2.SwitchoverRequest(group=group, to="other")
                wait_for(lambda: switch(request, TIMEOUT_S), ignoring=(grpc.RpcError,))
                wait_for(other.is_primary, program.output)
            wait_for(working, program.output, interval_s=0.1)
            assert not has_traceback(program.output()), program.output()
            program.process.send_signal(signal.SIGINT if status == CTRL_C else signal.SIGTERM)
            output = program.finish(status)
            assert status == CTRL_C or not has_traceback(output), output
            assert client.primary(group) is None, "it did not release its role"


def has_traceback(output):
    """http.server also prints one if an example's caller hangs up without reading a 503's body."""
    hangups = output.count("self._sock.sendall(b)")
    return output.count("Traceback") > hangups


@runs("scheduler.py", "worker.py", "consumer.py", "parser.py", "jobs.py")
def background_work(host, name):
    host.write("orders.json", "[]")
    host.hand_over(host.start(name, "a", JOBS_DATABASE_URL="sqlite:///jobs.db"))


@runs("README-0.py")
def readme(host, name):
    host.hand_over(host.script(host.with_our_addresses(name), "a"), "primary {}\n", status=CTRL_C)


@runs("gateway.py")
def tutorial(host, name):
    host.hand_over(host.start(name, "a"), "taking payments under term {}\n", status=CTRL_C)


@runs("shard.py")
def callbacks(host, name):
    program = host.start(name, "a")
    host.hand_over(program, group="shards")
    program.expect("stop slot 0", 2)


@runs("api.py")
def uvicorn(host, _):
    server = host.start("-m", "uvicorn", "api:app", "--port=0")
    host.hand_over(server, status=-signal.SIGTERM)  # uvicorn raises it again at the end.
    server.expect("shutdown complete")


@runs("gunicorn.conf.py")
def gunicorn(host, name, app="wsgiref.simple_server:demo_app"):
    folders = dict.fromkeys(("HOME", "XDG_RUNTIME_DIR"), str(host.folder))
    server = host.start("-m", "gunicorn", "-c", name, "--bind=127.0.0.1:0", app, **folders)
    host.hand_over(server)
    assert server.output().count("Booting worker") == 1


@runs("mysite/gunicorn_hooks.py mysite/background.py mysite/wsgi.py")
def django(host, name):
    host.write("mysite/settings.py", "SECRET_KEY = 'test'")
    gunicorn(host, name, "mysite.wsgi")


@runs("django-0.py", "django-1.py")
def django_settings(host, name):
    """The end of a project's settings, with the URL that `deploy` gives a service."""
    url = postgres_url(
        DriverTarget("orders", [("n1", 6432), ("n2", 6432)], None, True, False, "ca.crt")
    )
    host.write("secret-key", "test\n")
    host.write("settings.py", f"from pathlib import Path\nBASE_DIR = Path()\n{host.read(name)}")
    script = (
        "from django.db import connection; login = connection.get_connection_params(); "
        "print(*(login[key] for key in ('host', 'port', 'dbname', 'sslmode')))"
    )
    program = host.start("-c", script, DATABASE_URL=url, DJANGO_SETTINGS_MODULE="settings")
    assert "n1,n2 6432 orders verify-full" in program.finish()


@runs("tasks.py")
def celery(host, _):
    (host.folder / "broker").mkdir()
    folders = {"data_folder_in": "broker", "data_folder_out": "broker"}
    host.write("celeryconfig.py", f"broker_transport_options = {folders}")
    worker = host.start(
        "-c",
        "from tasks import app, settle; settle.delay(); settle.delay(); "
        "app.worker_main(['worker', '--concurrency=2', '--loglevel=INFO'])",
        CELERY_BROKER_URL="filesystem://",
        CELERY_CONFIG_MODULE="celeryconfig",
    )
    worker.expect("succeeded", 2)
    assert len(set(re.findall(r"working in term (\d+)", worker.terminate()))) == 2


@runs("follow.py")
def watch(host, name):
    follower = host.start(name)
    follower.expect("now: None")
    with host.member("payments"):
        follower.expect("member='other'")


@runs("test_service.py", "test_reports.py")
def testing_helpers(host, name):
    passed = f"{host.read(name).count('def test_')} passed"
    assert passed in host.start("-m", "pytest", "--basetemp=temporary", name).finish()


@runs("lock-0.py lock-1.py lock-2.py")
def locks(host, name):
    names = "customers = ['x', 'y']\ndef send_report(*what): print('sent', *what)\n"
    others = "".join(path.read_text() for path in sorted(host.folder.glob("lock-[12].py")))
    others += "send_reports()\n"
    with host.member("reports") as holder:
        term = holder.until_primary(timeout_ms=int(TIMEOUT_S * 1000)).term
        program = host.script(names + host.read(name) + others + host.read(name))
        program.expect("skipped:")
        assert "sent" not in program.output()
    output = program.finish()
    assert f"sent x {term + 1}\nsent y {term + 1}\n" in output
    assert f"sent {term + 3}\n" in output
    assert f"sent {term + 2}\n" in output


@runs("docstrings.py")
def docstrings(host, _):
    host.script("""
        import asyncio, contextlib, doctest, coord.sync
        from docstrings import DOCSTRINGS

        assert DOCSTRINGS
        for text in DOCSTRINGS:
            with contextlib.ExitStack() as stack:
                if "client.primary(" in text:
                    member = coord.sync.Member("payments", "gateway-1", address="10.0.0.1:9001")
                    stack.enter_context(member).until_primary()
                test = doctest.DocTestParser().get_doctest(text, globals(), "example", None, 0)
                assert not doctest.DocTestRunner().run(test).failed
    """).finish()


@runs("install-manually-0.py")
def certificates(host, name):
    """This fragment creates a member, but does not start it."""
    authority = pki.authority("test")
    leaf = pki.leaf(authority)
    files = {"ca.crt": authority.pem, "gateway.crt": leaf.pem, "gateway.key": leaf.key}
    for file, content in files.items():
        host.write(f"certs/{file}", content.decode())
    host.script("import coord\n" + host.with_our_addresses(name)).finish()


@runs("examples/payments/gateway.py examples/payments/customers.py")
def payments(host, name):
    def books(primary):
        return host.sql("payments.db", f"SELECT 1 FROM payments WHERE term = {primary.term}")

    customers = host.start("examples/payments/customers.py", "--customers=1")
    host.hand_over(host.start(name, "a"), books)
    customers.expect('"paid"')


@runs("examples/regions/service.py")
def regions(host, name):
    def answers(_):
        with socket.socket() as caller:
            caller.settimeout(TIMEOUT_S)
            return caller.connect_ex(address) == 0 and caller.recv(4) == b"east"

    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = reserved.getsockname()
        program = host.start(name, "payments", "east", str(address[1]))
        host.hand_over(program, answers, status=CTRL_C)


@runs("examples/workers/worker.py")
def workers(host, name):
    def runs_a_job(primary):
        host.sql("jobs.db", "INSERT INTO jobs VALUES (random(), 'account', 0, NULL)")
        return host.sql("jobs.db", f"SELECT 1 FROM runs WHERE term = {primary.term}")

    host.hand_over(host.start(name, "a"), runs_a_job, group="workers", status=CTRL_C)
