"""c_strings.py reports exactly the lines that are marked below."""

import pathlib
import shutil

import c_strings
import pytest

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
FLAGS = ["-std=gnu2x", "-D_GNU_SOURCE", f"-I{ROOT}"]
SOURCE = """
#include <stdio.h>
#include <unistd.h>
#include "mesh/base/arena.h"
#include "mesh/base/buf.h"
struct other { char *p; size_t n; };
void take(size_t *n, struct str *s);
void parse(const char *p, size_t n);
void cursor(const char *p);
void f(struct buf *b, struct str s, struct arena *a, struct other o, char *out)
{
    struct str whole = arena_str(a, s), cut = arena_str(a, s), lent = arena_str(a, s), other = arena_str(a, s);

    b->n = 0; // buf-write
    b->n += 2; // buf-write
    --b->n; // buf-write
    b->p = out; // buf-write
    take(&b->n, NULL); // buf-write
    o.n = b->n;
    unlink(o.p);
    unlink(b->p); // buf-text
    printf("%s", b->p); // buf-text
    unlink(buf_cstr(b));
    parse(b->p, b->n);
    unlink(s.p); // str-text
    unlink(buf_str(b).p); // str-text
    unlink(s.p + 1); // str-text
    unlink(&s.p[1]); // str-text
    unlink(s.n ? s.p : "/"); // str-text
    parse(s.p + 1, s.n - 1);
    strlen(s.p); // str-text
    readlink(s.p, out, 9); // str-text
    printf("%.*s %s", STR_ARG(s), s.p); // str-text
    printf("%.*s", STR_ARG(s));
    unlink(str_cstr(s));
    unlink(arena_printf(a, "x").p);
    memcpy(out, s.p, 2);
    cursor(s.p); /* not a C string */
    whole = arena_printf(a, "y");
    unlink(whole.p);
    cut.n--;
    unlink(cut.p); // str-text
    take(NULL, &lent);
    unlink(lent.p); // str-text
    other = s;
    unlink(other.p); // str-text
}
"""

pytestmark = pytest.mark.skipif(not shutil.which("clang-query"), reason="no clang-query, so no make lint either")


def test_marked_lines_are_found(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.c").write_text(SOURCE)
    marked = [(n, line.partition("// ")[2]) for n, line in enumerate(SOURCE.split("\n"), 1) if "// " in line]
    assert c_strings.findings(["a.c"], FLAGS) == [f"a.c:{n}: {c_strings.MESSAGES[rule]}" for n, rule in marked]


def test_a_file_that_does_not_compile_fails(tmp_path):
    (tmp_path / "a.c").write_text('#include "absent.h"\n')
    assert "clang-query failed" in c_strings.findings([str(tmp_path / "a.c")], FLAGS)[0]


def test_each_file_of_each_batch_is_checked(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    files = ["a.c", "b.c", "c.c"]
    for file in files:
        (tmp_path / file).write_text(SOURCE)
    monkeypatch.setattr(c_strings, "BATCH", 2)
    monkeypatch.setattr("sys.argv", ["", *files, "--", *FLAGS])
    assert c_strings.main() == 1
    assert capsys.readouterr().out.splitlines() == [line for f in files for line in c_strings.findings([f], FLAGS)]
