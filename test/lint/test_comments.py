"""The check of comments."""

import pytest

from comments import faults


@pytest.mark.parametrize(
    "lines, wrong",
    [
        ([" * Flow:      it starts,", " *            and ends.", " * Threads:   any."], []),
        ([" * Flow:      it starts.", " *", " * A paragraph."], []),
        ([" * Flow:      it starts. Threads:   any."], [3]),
        ([" * Flow:      it starts. Threads:", " *            any."], [3]),
        ([" * Flow:      it starts,", " * and ends."], [4]),
        ([" * " + "word " * 20], [3]),
        ([" * https://example.com/" + "a" * 100], []),
    ],
)
def test_a_header_keeps_its_columns(lines, wrong):
    text = "\n".join(["/* A module.", " *", *lines, " */", "/* Other comments are free. Limits: none. */"])
    assert [number for number, _ in faults(text)] == wrong
