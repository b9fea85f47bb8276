"""The users file of a router that pools transactions."""

import pytest

from coord.errors import ConfigError
from coord.router.pgbouncer_users import LAST_GOOD_FILE, UsersFile, format_users, parse_users

SECRET = f"SCRAM-SHA-256$4096:c2FsdA==${'A' * 43}=:{'B' * 43}="
FIRST = f'"shop" "{SECRET}"\n'
TEXT = FIRST + '"jörg" "a ""b"" #;"\n'
USERS = {b"shop": SECRET.encode(), "jörg".encode(): b'a "b" #;'}


@pytest.fixture
def file(tmp_path):
    (tmp_path / "users").write_text(TEXT)
    return UsersFile(tmp_path / "users", tmp_path)


def settle(file):
    file.poll()
    file.poll()


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode("utf-8-sig"),
        "; für den Laden\n".encode("latin-1") + TEXT.encode(),
        TEXT.strip().encode(),
        *(TEXT.replace("\n", end).encode() for end in ("\r\n", "\r", ' ""\n', " # x\n\n\t")),
        f'# "a" "b"\n; c\n"shop"\t"replaced"\n{TEXT}'.encode(),
    ],
)
def test_every_spelling_gives_the_same_users(content):
    assert parse_users(content) == (USERS, "")
    assert format_users(USERS) == TEXT.encode()


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (None, "No such file"),
        ("", "no users"),
        ("; users\n", "no users"),
        (TEXT[:-3], "line 2"),
        (TEXT[:-8], "line 2"),
        (f"shop {SECRET}", "line 1"),
        (f'"alone"\n{TEXT}', "line 1"),
        (f'"a\0" "b"\n{TEXT}', "line 1"),
        (TEXT.replace("\n", ""), "damaged SCRAM secret"),
        (TEXT.replace("AA=", "="), "damaged SCRAM secret"),
        (TEXT.replace("shop", "s" * 128), "too long"),
    ],
)
def test_a_bad_file_leaves_the_last_good_one_in_force(file, tmp_path, text, cause):
    file.path.unlink()
    if text is not None:
        file.path.write_text(text)
    settle(file)
    for reader in (file, UsersFile(file.path, tmp_path)):
        assert reader.users == USERS
        assert cause in reader.problem
        assert "AAA" not in reader.problem
    file.path.write_text(FIRST)
    settle(file)
    assert (list(file.users), file.problem) == ([b"shop"], "")


def test_a_file_that_is_being_written_is_not_loaded(file):
    for text in ("", FIRST, TEXT):
        file.path.write_text(text)
        file.poll()
        assert (file.users, file.problem) == (USERS, "")


def test_a_first_start_admits_the_users_above_a_bad_line(tmp_path):
    (tmp_path / "users").write_text(f"{TEXT}(2 rows)\n")
    file = UsersFile(tmp_path / "users", tmp_path)
    assert file.users == USERS
    assert "line 3" in file.problem


def test_the_copy_is_private_and_stands_in_for_no_other_file(file, tmp_path):
    assert (tmp_path / LAST_GOOD_FILE).stat().st_mode & 0o777 == 0o600
    with pytest.raises(ConfigError, match="cannot read"):
        UsersFile(tmp_path / "mistyped", tmp_path)


@pytest.mark.parametrize(
    "users", [{b'a"b': b""}, {b"n" * 127: b"s" * 2047}], ids=["quote", "longest"]
)
def test_unusual_users_are_read_as_they_were_written(users):
    assert parse_users(format_users(users)) == (users, "")


def test_a_file_in_utf_16_is_refused_with_the_remedy():
    users, problem = parse_users(TEXT.encode("utf-16"))
    assert not users
    assert "save the file as UTF-8" in problem


def test_the_copy_is_written_only_after_a_change_and_its_failure_is_reported(file, tmp_path):
    restarted = UsersFile(file.path, tmp_path)
    (tmp_path / LAST_GOOD_FILE).unlink()
    (tmp_path / LAST_GOOD_FILE).mkdir()
    for reader in (file, restarted):
        settle(reader)
        assert reader.problem == ""
    file.path.write_text(FIRST)
    settle(file)
    assert list(file.users) == [b"shop"]
    assert "cannot write" in file.problem
