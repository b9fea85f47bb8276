"""A proxy's process."""

import shutil
import signal

from coord.router.child import Child


async def test_a_proxy_cannot_notify_systemd(tmp_path, monkeypatch):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setenv("KEPT", "kept")
    lines = []
    command = ("sh", "-c", 'echo "$KEPT$NOTIFY_SOCKET"')
    await (await Child.start(command, tmp_path, on_line=lines.append)).wait()
    assert lines == ["kept"]


async def test_a_replaced_program_is_reported(tmp_path):
    program = shutil.copy(shutil.which("sleep"), tmp_path)
    child = await Child.start((program, "600"), tmp_path)
    try:
        await child.check_program()
        assert not child.warnings()
        shutil.move(shutil.copy2(program, tmp_path / "new"), program)
        await child.check_program()
        assert [one.code for one in child.warnings()] == ["proxy_replaced"]
    finally:
        await child.stop(signal.SIGKILL, 10)
