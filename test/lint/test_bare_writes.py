"""bare_writes.py reports new writes that do not know their array's capacity, and nothing else."""

import bare_writes
import pytest


@pytest.mark.parametrize(
    "code",
    ["a[n++] = 1;", "s->a[s->n++] =", "a[(*n)++].x[0] = 1;", "a[++n] = 1;", "p = &s->a[n++];", "*at++ = c;"]
    + ["*(*p)++ = 0;", "memcpy(s.a[n++], p, 4);"],
)
def test_writes(code):
    assert bare_writes.WRITE.search(code)


@pytest.mark.parametrize("code", ["c = a[n++];", "x && a[n++] == 1", "*p++ == c", "NEXT_IN(a, n) = 1;", "a[i] = n++;"])
def test_other_code(code):
    assert not bare_writes.WRITE.search(code)


def test_a_line_may_move_but_not_be_copied():
    old, elsewhere, other = ("b.c", "1", "a[n++] = 1;"), ("a.c", "7", "a[n++] = 1;"), ("b.c", "2", "a[n++] = 2;")
    assert bare_writes.find_new([old], [elsewhere]) == []
    assert bare_writes.find_new([old], [elsewhere, old, other]) == [elsewhere, other]
