"""scripts/debian.sh unpacks programs, here from a mirror in a folder."""

import hashlib
import subprocess
from pathlib import Path

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.needs("apt", "cc")]

FUNCTIONS = Path(__file__).parents[2] / "scripts/debian.sh"


def add_package(mirror, name, path, source, *cc_options, depends=""):
    program, control = mirror / name / path, mirror / name / "DEBIAN/control"
    program.parent.mkdir(parents=True)
    control.parent.mkdir()
    subprocess.run(["cc", "-o", program, "-xc", "-", *cc_options], input=source, check=True)
    fields = f"Package: {name}\nVersion: 1\nArchitecture: all\nDepends: {depends}\n"
    control.write_text(fields)
    subprocess.run(["dpkg-deb", "--nocheck", "--build", mirror / name], check=True)
    data = (mirror / f"{name}.deb").read_bytes()
    with (mirror / "Packages").open("a") as index:
        index.write(f"{fields}Filename: ./{name}.deb\nSize: {len(data)}\n")
        index.write(f"SHA256: {hashlib.sha256(data).hexdigest()}\n\n")
    return program


@pytest.fixture(autouse=True)
def mirror(tmp_path, monkeypatch):
    """apt's only source, of which it has no lists. Its program `answer` needs a library."""
    source = b"int answer() { return 40; }"
    library = add_package(tmp_path, "libanswer", "usr/lib/libanswer.so", source, "-shared")
    source = b"int answer(); int main(int count) { return answer() + count; }"
    options = (f"-L{library.parent}", "-lanswer")
    add_package(tmp_path, "answer", "usr/sbin/answer", source, *options, depends="libanswer")
    (tmp_path / "sources.list").write_text(f"deb [trusted=yes] file:{tmp_path} ./\n")
    (tmp_path / "apt.conf").write_text(f'Dir::Etc "{tmp_path}";\n')
    monkeypatch.setenv("APT_CONFIG", str(tmp_path / "apt.conf"))


def unpack(*arguments):
    command = ["bash", "-c", 'source "$0" && unpack_programs "$@"', FUNCTIONS, *arguments]
    return subprocess.run(command, capture_output=True, text=True)


def test_a_program_runs_with_a_library_that_the_host_lacks(tmp_path):
    folder = tmp_path / "my programs"
    done = unpack("host", folder, "answer")
    assert done.returncode == 0, done.stderr
    assert subprocess.run([folder / "bin/answer", "one argument"]).returncode == 42


@pytest.mark.parametrize(
    ("version", "name", "cause"), [("host", "absent", "absent"), ("11", "answer", "use 12 or 13")]
)
def test_a_failure_names_its_cause_and_leaves_no_folder(tmp_path, version, name, cause):
    done = unpack(version, tmp_path / "programs", name)
    assert done.returncode != 0
    assert cause in done.stderr
    assert not (tmp_path / "programs").exists()
