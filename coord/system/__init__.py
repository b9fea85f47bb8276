"""The real clock, random source and disk (see `coord.interfaces`), and other system services.

Only this package reads clocks or system randomness. Code that takes them as arguments can therefore
also run in the simulator.

The agent's parent and guardians run without site-packages, so all modules but `terminal` use only
the standard library. Those processes must stay small, and `coordctl` must start quickly, so each
module is imported only on use.
"""

from typing import TYPE_CHECKING

from coord.system.imports import import_on_use

if TYPE_CHECKING:
    from coord.system.clock import SystemClock as SystemClock
    from coord.system.clock import monotonic_s as monotonic_s
    from coord.system.clock import process_cpu_s as process_cpu_s
    from coord.system.clock import sleep as sleep
    from coord.system.clock import steady_ns as steady_ns
    from coord.system.clock import thread_cpu_s as thread_cpu_s
    from coord.system.disk import LOCK as LOCK
    from coord.system.disk import SystemDisk as SystemDisk
    from coord.system.process import process_start_time as process_start_time
    from coord.system.process import resident_bytes as resident_bytes
    from coord.system.process import trim_memory as trim_memory
    from coord.system.randomness import SystemRandomSource as SystemRandomSource
    from coord.system.service_manager import ServiceManager as ServiceManager

import_on_use(
    globals(),
    SystemClock="clock",
    monotonic_s="clock",
    process_cpu_s="clock",
    sleep="clock",
    steady_ns="clock",
    thread_cpu_s="clock",
    LOCK="disk",
    SystemDisk="disk",
    process_start_time="process",
    resident_bytes="process",
    trim_memory="process",
    SystemRandomSource="randomness",
    ServiceManager="service_manager",
)
