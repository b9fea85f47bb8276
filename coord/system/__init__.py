"""The real clock, random source and disk (see `coord.interfaces`), and other system services.

Only this package reads clocks or system randomness. Code that takes them as arguments can therefore
also run in the simulator.

The agent's parent and guardians import this package without site-packages, so it uses only the
standard library. They must also stay small, so `fatal_errors`, which needs asyncio, is not imported
here.
"""

from coord.system.clock import (
    SystemClock,
    device_clock_ns,
    monotonic_s,
    process_cpu_s,
    sleep,
    steady_ns,
    thread_cpu_s,
)
from coord.system.disk import LOCK, SystemDisk
from coord.system.process import process_start_time, resident_bytes, trim_memory
from coord.system.randomness import SystemRandomSource
from coord.system.service_manager import ServiceManager
from coord.system.threads import start_thread_pool

__all__ = [
    "LOCK",
    "ServiceManager",
    "SystemClock",
    "SystemDisk",
    "SystemRandomSource",
    "device_clock_ns",
    "monotonic_s",
    "process_cpu_s",
    "process_start_time",
    "resident_bytes",
    "sleep",
    "start_thread_pool",
    "steady_ns",
    "thread_cpu_s",
    "trim_memory",
]
