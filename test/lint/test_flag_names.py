"""The code asks only for flags that exist. args_nth asserts that too, but only on the paths that tests take."""

import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]


def test_each_flag_that_is_read_has_a_row():
    text = "".join(path.read_text() for path in (ROOT / "cmd").rglob("*.[ch]"))
    rows = set(re.findall(r'\{\s*"([\w-]+)",\s*(?:0|\'.\'),\s*FLAG_', text))
    read = set(re.findall(r'\bargs_(?:has|text|nth|path|path_is_default)\([^,()]+,\s*"([^"]*)"', text))
    assert len(read) > 50 and read - rows == set()
