"""Files as editors save them are read, and a syntax error names its cause."""

import pytest

from coord.config.load import parse_tables, read_text
from coord.errors import ConfigError


def read_lease(tmp_path, text):
    path = tmp_path / "cluster.toml"
    path.write_bytes(text.encode())
    top, _ = parse_tables(read_text(path), path)
    return top.table("timing").duration("lease", 0)


def test_file_saved_on_windows_is_read(tmp_path):
    assert read_lease(tmp_path, '\ufeff[timing]\r\nlease = "1.5\u00a0min"') == 90_000


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ('[timing]\rlease = "3s"\r', "LF or CRLF"),
        ("```toml\n[timing]\n```", "Markdown"),
        ('[timing]\r\nlease =\u00a0"3s"\r\n', r"line 2.*no-break space \(U\+00A0\)"),
        ('\u200b[timing]\nlease = "3s"', "zero width space"),
        ("[timing]\nlease = “3s”\n", "typographic quote"),
        ("[timing]\nlease = 30 min  # long\n", 'in quotes: lease = "30 min"'),
        ("[security]\ninsecure = True\n", "write insecure = true"),
    ],
)
def test_syntax_error_names_its_cause(tmp_path, text, remedy):
    with pytest.raises(ConfigError, match=remedy):
        read_lease(tmp_path, text)
