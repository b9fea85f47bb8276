"""Compiles and runs the Java blocks of a README and a guide."""

import asyncio
import re
import subprocess

from tests.support.java.processes import (
    GROUP,
    LONG_LEASE,
    TERMINATED,
    one_node,
    standby,
    switch_over,
    until_printed,
    until_recorded,
)
from tests.support.releases.sdk_programs import code_blocks
from tools.conformance.java import JVM_OPTIONS
from tools.polling import eventually

IMPORTS = """\
import invalid.coord.*;
import invalid.coord.Lock;
import java.time.Duration;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import java.util.concurrent.locks.*;
import java.util.function.*;
"""
CONTEXT = """
class Context {
  static Client client = Client.builder().fromEnvironment().build();
  static String id = "java";
  static Lock lock = Lock.named("payments");
  static Executor pool = task -> new Thread(task).start();

  static { // A fragment's timeout is for a program that has started.
    try {
      client.primary("payments", Duration.ofSeconds(60));
    } catch (InterruptedException e) {
      throw new AssertionError(e);
    }
  }

  static void sendInvoices(long term) { System.out.println("sending under term " + term); }
  static void ship(int order, long term) { System.out.println("shipping under term " + term); }
  static int countInvoices() { return 42; }

  static void sendInvoices(Grant grant) {
    sendInvoices(grant.term());
    finishAfterTheStop(grant);
  }

  static ExecutorService startJobs(Grant grant) {
    ExecutorService jobs = Executors.newSingleThreadExecutor();
    jobs.execute(() -> sendInvoices(grant));
    return jobs;
  }

  /** It takes a byte of input. */
  static void finishAfterTheStop(Grant grant) {
    while (grant.isValid()) LockSupport.parkNanos(10_000_000);
    System.out.println("finishing");
    try {
      System.in.read();
    } catch (java.io.IOException e) {
      throw new AssertionError(e);
    }
  }
}
"""
"""What the fragments take for granted."""
FRAGMENT = """
class {name} extends Context {{
  public static void main(String[] args) throws Exception {{
    {code}
    System.out.println("the fragment has ended");
  }}
}}
"""


class Recipes:
    """The compiled blocks of some pages, except for the Spring Boot application."""

    def __init__(self, jars, folder, *pages):
        self._path = f"{jars}/*:{folder}"
        self._fragments = {}
        sources = {"Context": IMPORTS + CONTEXT}
        for block in (one for page in pages for one in code_blocks(page, "java")):
            if "package shop;" in block:
                continue
            if declared := re.search(r"^(?:public )?class (\w+)", block, re.M):
                sources[declared[1]] = block if block.startswith("import") else IMPORTS + block
            else:
                name = self._fragments[block] = f"Fragment{len(self._fragments)}"
                sources[name] = IMPORTS + FRAGMENT.format(name=name, code=block)
        for name, source in sources.items():
            (folder / f"{name}.java").write_text(source)
        options = (*(f"-J{one}" for one in JVM_OPTIONS), "-cp", f"{jars}/*")
        subprocess.run(["javac", *options, *folder.glob("*.java")], check=True)

    def program(self, name):
        """The JVM's arguments for a class."""
        return "-cp", self._path, name

    def fragment(self, text):
        """The JVM's arguments for the only fragment that contains the text."""
        (name,) = (name for block, name in self._fragments.items() if text in block)
        return self.program(name)


async def check_that_the_handover_waits(cluster, stack, process):
    """Moves the role from a process that ends its last piece of work after a line of input."""
    successor = await standby(stack, cluster)
    moved = asyncio.ensure_future(switch_over(cluster))
    await until_printed(process, "finishing")
    await asyncio.sleep(1)  # A release would arrive meanwhile.
    assert not successor.terms()
    process.stdin.write(b"\n")
    await moved
    await eventually(successor.terms)


async def check_basic_recipes(recipes, tmp_path, stack, start):
    """Runs the example, the unit test and the three recipes for Curator."""
    # With this hold, only a member that has left hands over.
    cluster = await one_node(stack, tmp_path, LONG_LEASE + GROUP + 'hold = "5m"\n')
    for text, output in ("TestGrant", "working under term 7"), ("ship(17", "shipping under"):
        process = await start(cluster, *recipes.fragment(text))
        await until_printed(process, output)
        await until_printed(process, "the fragment has ended")
        assert await process.wait() == 0

    names = {"COORD_GROUP": "payments", "COORD_MEMBER": "a"}
    example = await start(cluster, *recipes.program("Billing"), **names)
    term = await until_printed(example, "working under")
    selector = await start(cluster, *recipes.fragment("sendInvoices(grant.term())"))
    await until_printed(selector, "joined the group")
    example.terminate()
    assert await example.wait() == TERMINATED
    assert await until_printed(selector, "sending under") > term
    await until_recorded(cluster, "closed")
    selector.terminate()
    assert await selector.wait() == TERMINATED

    latch = await start(cluster, *recipes.fragment("startJobs"))
    await until_printed(latch, "sending under")
    await check_that_the_handover_waits(cluster, stack, latch)
    assert latch.returncode is None
