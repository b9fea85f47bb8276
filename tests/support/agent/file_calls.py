"""Finds the file calls that real agents make in the event loop that keeps their leases."""

SITE = """
import os, sys, threading
LOOP = threading.get_ident()

def note(call, target):
    if threading.get_ident() != LOOP or isinstance(target, int):
        return
    if str(target).startswith(("/proc", "/sys/", "/dev/null")):
        return
    frame, names = sys._getframe(), []
    while frame := frame.f_back:
        if frame.f_globals.get("__name__", "").startswith("coord."):
            names.append(frame.f_code.co_qualname)
            if names[-1] == "_run" and "activation" in frame.f_locals:
                # `_serve` itself runs only before the first member begins and after the last ends.
                if "_serve" not in names and sys.modules["asyncio"]._get_running_loop():
                    print(call, target, "in", names[0], file=CALLS, flush=True)
                else:
                    print("outside", file=CALLS, flush=True)

def wrap(name):
    real = getattr(os, name)
    def call(target, *args, **options):
        note(name, f"descriptor {target}" if name.endswith("sync") else target)
        return real(target, *args, **options)
    setattr(os, name, call)

if "coord.agent.main" in sys.orig_argv:
    CALLS = open(f"{os.path.dirname(__file__)}/calls", "a")
    for name in "fsync fdatasync stat lstat statvfs access readlink".split():
        wrap(name)
    EVENTS = "listdir scandir rename remove mkdir rmdir truncate chmod chown link utime posix_spawn"
    AUDITED = {"open", "subprocess.Popen", *(f"os.{name}" for name in EVENTS.split())}
    sys.addaudithook(lambda event, args: event in AUDITED and note(event, args[0]))
"""


class FileCalls:
    def __init__(self, folder):
        """Records the agents that have `folder` in PYTHONPATH."""
        self.folder = folder
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(SITE)

    def on_loops(self):
        calls = set((self.folder / "calls").read_text().splitlines())
        assert "outside" in calls, "no agent was recorded"
        return sorted(calls - {"outside"})
