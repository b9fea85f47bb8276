#!/usr/bin/python3 -IS
"""Reports the guest's clocks ten times a second."""

import socket
import time
from pathlib import Path

OBSERVER = ("10.0.0.254", 9002)
CLOCKS = ("CLOCK_MONOTONIC", "CLOCK_MONOTONIC_RAW", "CLOCK_BOOTTIME", "CLOCK_REALTIME")
RTC = Path("/sys/class/rtc/rtc0/since_epoch")

reports = socket.socket(type=socket.SOCK_DGRAM)
while True:
    readings = [f"{name}={time.clock_gettime(getattr(time, name))}" for name in CLOCKS]
    reports.sendto(" ".join(["clocks", *readings, f"RTC={RTC.read_text()}"]).encode(), OBSERVER)
    time.sleep(0.1)
