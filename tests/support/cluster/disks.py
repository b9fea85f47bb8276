"""Real processes whose disks a test delays, and which record the file calls of their loops."""

import os

from coord.daemon.local import Place

SITE = """
import os, sys, threading, time
FOLDER, LOOP = os.path.dirname(__file__), threading.get_ident()

def setting(name):
    return float(os.readlink(f"{FOLDER}/{name}"))

def note(call, target):
    if str(target).startswith(("/proc/", "/sys/", "/dev/")):
        return
    if (call, type(target)) == ("open", int):  # It only wraps a descriptor.
        return
    thread = threading._active.get(threading.get_ident())
    if (threading.get_ident() == LOOP or (thread and thread.name == "coord")) and setting("record"):
        record(call, target)
    while setting("stalled"):
        time.sleep(0.02)

def record(call, target):
    frame = sys._getframe()
    while frame.f_back and not frame.f_globals.get("__name__", "").startswith("coord."):
        frame = frame.f_back
    print(call, target, "in", frame.f_code.co_qualname, file=CALLS, flush=True)

def wrap(name):
    real = getattr(os, name)
    def call(target, *args, **options):
        note(name, target)
        began = time.monotonic()
        while name.endswith("sync") and time.monotonic() - began < setting("sync_s"):
            time.sleep(0.02)
        return real(target, *args, **options)
    setattr(os, name, call)

CALLS = open(f"{FOLDER}/calls", "a")
for name in "fsync fdatasync stat lstat statvfs fstatvfs access pwrite posix_fallocate".split():
    wrap(name)
AUDITED = {"open", "os.listdir", "os.scandir", "os.rename", "os.remove", "os.mkdir", "os.truncate"}
sys.addaudithook(lambda event, args: event in AUDITED and note(event, args[0]))
"""


class Disks:
    def __init__(self, folder):
        self._folder = folder
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(SITE)
        self._set("record", 0)
        self.delay_syncs(0)
        self.stall_all_calls(False)
        path = os.pathsep.join(filter(None, [str(folder), os.environ.get("PYTHONPATH")]))
        self.variables = {"PYTHONPATH": path}
        self.place = Place(enter=("/usr/bin/env", f"PYTHONPATH={path}"))

    def delay_syncs(self, seconds):
        """Also applies to the syncs that have begun."""
        self._set("sync_s", seconds)

    def stall_all_calls(self, stalled=True):
        """As on a disk of which nothing is cached."""
        self._set("stalled", int(stalled))

    def record_calls(self):
        self._set("record", 1)

    def calls_on_loops(self):
        return sorted(set((self._folder / "calls").read_text().splitlines()))

    def _set(self, name, value):
        (self._folder / "new").symlink_to(str(value))
        (self._folder / "new").replace(self._folder / name)
