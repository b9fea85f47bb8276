from tests.support.java.processes import jars, stack, start  # noqa: F401
