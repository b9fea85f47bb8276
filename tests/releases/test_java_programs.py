"""The Java programs of the previous release's example, README and guide still work."""

import pytest

from tests.support.java.build import build_example
from tests.support.java.processes import (  # noqa: F401
    GROUP,
    LONG_LEASE,
    jars,
    one_node,
    stack,
    start,
    until_printed,
)
from tests.support.java.recipes import Recipes, check_basic_recipes
from tests.support.java.spring import check_spring_boot_application
from tests.support.releases.recordings import PREVIOUS
from tests.support.releases.sdk_programs import read_sdk_programs

# ruff: noqa: F811

pytestmark = [pytest.mark.slow, pytest.mark.needs("javac", "maven")]

README, GUIDE, EXAMPLE = "sdk/java/README.md", "docs/how-to/java.md", "sdk/java/example"


@pytest.fixture
def sources():
    return read_sdk_programs(PREVIOUS, "java")


async def test_the_recipes_compile_and_work(sources, tmp_path, stack, start, jars):
    assert sources[f"{EXAMPLE}/src/main/java/Billing.java"] in sources[README]
    recipes = Recipes(jars, tmp_path, sources[README], sources[GUIDE])
    await check_basic_recipes(recipes, tmp_path, stack, start)


@pytest.mark.extended
async def test_the_example_builds_with_its_own_pom(sources, tmp_path, stack, start, jars):
    for name, text in sources.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    jar = build_example(jars, tmp_path / "built", tmp_path / EXAMPLE)
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP)
    process = await start(cluster, "-jar", jar, COORD_GROUP="payments", COORD_MEMBER="a")
    assert await until_printed(process, "working under")


@pytest.mark.extended
async def test_the_spring_boot_application_works(sources, tmp_path, stack, start, jars):
    await check_spring_boot_application(sources[GUIDE], "3.5.16", tmp_path, stack, start, jars)
