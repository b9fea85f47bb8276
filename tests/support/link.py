"""A TCP relay on the loopback interface that a test can cut, as a partition would."""

import socket
import threading
from contextlib import suppress

from coord.daemon.local import LOOPBACK
from coord.net.addresses import split_address


class Link:
    """Its `address` leads to `target`. While it is cut, it accepts but passes on nothing."""

    def __init__(self, target):
        self._target = split_address(target)
        self._listener = socket.create_server((LOOPBACK, 0))
        self.address = f"{LOOPBACK}:{self._listener.getsockname()[1]}"
        self._sockets = [self._listener]
        self._passes = threading.Event()
        self.mend()

    def cut(self):
        self._passes.clear()

    def mend(self):
        self._passes.set()

    def __enter__(self):
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_):
        for one in self._sockets:
            with one, suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)
        self.mend()

    def _accept(self):
        with suppress(OSError):
            while True:
                near, far = self._listener.accept()[0], socket.socket()
                self._sockets += [near, far]
                far.connect_ex(self._target)  # After a refusal, the first read fails.
                for ends in ((near, far), (far, near)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source, sink):
        with suppress(OSError):
            while data := source.recv(65536):
                self._passes.wait()
                sink.sendall(data)
        self._passes.wait()
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
