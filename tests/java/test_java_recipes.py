"""The programs of the Java SDK's README and guide."""

import pytest

from tests.support.java.processes import GROUP, LONG_LEASE, one_node, until_printed
from tests.support.java.recipes import Recipes, check_basic_recipes, check_that_the_handover_waits
from tests.support.java.spring import check_spring_boot_application
from tests.support.requirements import ROOT
from tools.conformance.java import SDK

pytestmark = [pytest.mark.slow, pytest.mark.needs("javac", "maven")]

README = (SDK / "README.md").read_text()
GUIDE = (ROOT / "docs/how-to/java.md").read_text()
WEB_SERVER = """
```java
var leadership = new Leadership();
System.out.println("primary: " + leadership.isPrimary() + ", " + leadership.ifPrimary(null));
client.join(Member.of("payments", id), leadership);
while (!leadership.isPrimary()) Thread.sleep(10);
leadership.ifPrimary(Context::sendInvoices);
System.out.println("primary: " + leadership.isPrimary() + ", " + leadership.ifPrimary(null));
```
"""


@pytest.fixture(scope="module")
def recipes(jars, tmp_path_factory):
    return Recipes(jars, tmp_path_factory.mktemp("recipes"), README, GUIDE, WEB_SERVER)


def test_the_readme_shows_the_example():
    assert (SDK / "example/src/main/java/Billing.java").read_text() in README


@pytest.mark.extended  # tests/releases runs their previous versions.
async def test_the_basic_recipes(recipes, tmp_path, stack, start):
    await check_basic_recipes(recipes, tmp_path, stack, start)


@pytest.mark.parametrize("stopped", ["command", "task"])
async def test_a_stopped_job_waits_for_what_it_has_started(
    recipes, tmp_path, stack, start, stopped
):
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP)
    script = tmp_path / "export.sh"
    script.write_text(
        "#!/bin/sh\n" + "echo exporting; echo finishing; read line\n" * (stopped == "command")
    )
    script.chmod(0o755)
    process = await start(cluster, *recipes.fragment("export.sh"), cwd=tmp_path)
    await until_printed(process, "exporting|sending under")
    await check_that_the_handover_waits(cluster, stack, process)
    await until_printed(process, r"CoordException\$Lost")


async def test_a_job_has_a_result_and_a_handler_delays_the_handover(
    recipes, tmp_path, stack, start
):
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP)
    job = await start(cluster, *recipes.fragment("countInvoices"))
    await until_printed(job, "^42 invoices")
    server = await start(cluster, *recipes.fragment("new Leadership"))
    await until_printed(server, "primary: false, false")
    await until_printed(server, "sending under")
    await check_that_the_handover_waits(cluster, stack, server)
    await until_printed(server, "primary: false, false")


@pytest.mark.extended
@pytest.mark.parametrize("boot", ["3.5.16", "4.2.0"])
async def test_the_spring_boot_application_of_the_guide(tmp_path, stack, start, jars, boot):
    await check_spring_boot_application(GUIDE, boot, tmp_path, stack, start, jars)
