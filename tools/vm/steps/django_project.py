"""Django and Flask write to one PostgreSQL through an update, a new password and a lost host.

The services are those of docs/how-to/django.md and docs/how-to/python-service.md.
"""

import sys
from functools import partial
from pathlib import Path

from tools.vm.checks import eventually, require
from tools.vm.databases import ORDERS
from tools.vm.manual import commands, section
from tools.vm.ssh import create_replacement, grant_access
from tools.vm.steps.deploy import require_no_change, run_deploy
from tools.vm.steps.python_service import move_primaries, require_no_member, wait_until_well
from tools.vm.testbed import Testbed
from tools.vm.visitors import under_load

SERVICES = {"blog": 8080, "visits": 8001}
"""With the ports of their routers."""
GROUPS = (ORDERS.name, *SERVICES)
NEW_PROJECT = """
mkdir ~/mysite && cd ~/mysite
{python} -m django startproject mysite .
mkdir -p mysite/migrations && touch mysite/migrations/__init__.py
echo 'INSTALLED_APPS.append("mysite")' >>mysite/settings.py
"""
URLS = """
import socket

from django.db import connection
from django.http import JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt


@csrf_exempt
def visit(request):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO visits (host) VALUES (%s) RETURNING id", [socket.gethostname()])
        # Only psycopg2 takes a tuple here.
        cursor.execute("SELECT id, host FROM visits WHERE id IN %s", [cursor.fetchone()])
        return JsonResponse(dict(zip(("id", "host"), cursor.fetchone())))


urlpatterns = [path("visits", visit)]
"""
MIGRATION = """
from django.db import migrations


class Migration(migrations.Migration):
    dependencies = {dependencies}
    operations = [migrations.RunSQL("CREATE TABLE {table} (id serial, host text)")]
"""
ROUTER_PIDS = "systemctl show 'coord-router@*' --value --property MainPID | sort"

guide = partial(section, "how-to/django.md")


async def install(testbed: Testbed) -> None:
    """Deploy PostgreSQL, Django under gunicorn, and a Flask service."""
    workstation = testbed.workstation
    flask = partial(section, "how-to/python-service.md")
    await grant_access(testbed)
    workstation.programs = testbed.checkout / "venv/bin"
    await workstation.run(commands(section("how-to/install.md", "## 1.").block())[0])
    workstation.cluster /= "shop"
    await workstation.run(section("how-to/install.md", "### PostgreSQL").block())
    await workstation.run(flask("## Write the service").block())
    await workstation.run(flask("## Give it a database").block())
    await workstation.run(commands(flask("## Deploy it").block("service add"))[0])

    await workstation.run(NEW_PROJECT.format(python=sys.executable))
    await workstation.run((prepare := guide("## Prepare")).block())
    project = _project(testbed)
    (project / "requirements.txt").write_text(prepare.block(language="text"))
    _append(project / "mysite/settings.py", prepare.block("dj_database_url", "python"))
    (project / "mysite/urls.py").write_text(URLS)
    first = MIGRATION.format(dependencies=[], table="visits")
    (project / "mysite/migrations/0001_visits.py").write_text(first)
    add, deploy = commands(guide("## Deploy it").block())
    await workstation.run(add)
    await run_deploy(testbed, deploy)
    await _migrate(testbed, "visits")
    async with under_load(testbed, "a further deploy", SERVICES):
        await require_no_change(testbed, ORDERS.name)


async def update(testbed: Testbed) -> None:
    """Change to django-environ, with a migration; no router may restart."""
    project, routers = _project(testbed), await testbed.run_everywhere(ROUTER_PIDS)
    prepare = guide("## Prepare")
    _append(project / "requirements.txt", f"{prepare.inline('django-environ')}\n")
    _append(project / "mysite/settings.py", prepare.block("import environ", "python"))
    second = MIGRATION.format(dependencies=[("mysite", "0001_visits")], table="comments")
    (project / "mysite/migrations/0002_comments.py").write_text(second)
    async with under_load(testbed, "update", SERVICES):
        await run_deploy(testbed, guide("## Update it").block().strip())
        await _migrate(testbed, "comments")
        await run_deploy(testbed)
    require(await testbed.run_everywhere(ROUTER_PIDS) == routers, "a router has restarted")


async def change_password(testbed: Testbed) -> None:
    """Change the password that both services use."""
    file = testbed.workstation.cluster / f"services/{ORDERS.name}/app-password"
    old = file.read_text()
    command = commands(section("how-to/maintain.md", "## Change a database's").block())[1]
    async with under_load(testbed, "new password", SERVICES):
        await testbed.workstation.run(command)
        require(file.read_text() != old, "the password is the same")
    await wait_until_well(testbed, GROUPS)
    await require_no_change(testbed, ORDERS.name)


async def lose_host(testbed: Testbed) -> None:
    """Destroy the host that has all primaries, and replace it."""
    lost = testbed.guests[1]
    await move_primaries(testbed, lost.name, GROUPS)
    async with under_load(testbed, f"loss of {lost.name}", SERVICES):
        await lost.destroy()
        await eventually(partial(require_no_member, testbed, lost.name))
    async with under_load(testbed, "replacement", SERVICES):
        await create_replacement(testbed, lost)
        await run_deploy(testbed, section("how-to/nodes.md", "## Replace a lost").block().strip())
    async with under_load(testbed, f"switchovers to the new {lost.name}", SERVICES):
        await move_primaries(testbed, lost.name, GROUPS)
    await testbed.healthy_nodes()


async def _migrate(testbed: Testbed, table: str) -> None:
    """`dbshell` must then find the new table. It ignores hosts that are only in OPTIONS."""
    migrate = guide("## Run migrations").block()
    await testbed.workstation.run(migrate)
    shell = migrate.replace("manage.py migrate", "manage.py dbshell -- -v ON_ERROR_STOP=1")
    await testbed.workstation.run(f"echo 'TABLE {table};' | {shell}")


def _project(testbed: Testbed) -> Path:
    return testbed.workstation.cluster / "services/blog"


def _append(file: Path, text: str) -> None:
    file.write_text(file.read_text() + text)
