"""uninitialized.py reports a struct whose first write is to a member, and no other."""

import pytest
import uninitialized

OTHER_FILE = """
void by_member(int n, struct x *out)
{
    out->n = n;
}

void passes_on(struct x *p)
{
    by_member(f(1, 2), p);
}

void whole(struct x *out)
{
    *out = (struct x){0};
    out->n = 1;
}
"""


def findings(code: str) -> list[str]:
    source = f"/* a\n * b */\nstatic int *f(void)\n{{\n    {code}\n}}\n"
    return list(uninitialized.Program({"a.c": source, "b.c": OTHER_FILE}).findings())


@pytest.mark.parametrize(
    "code, filler",
    [
        ("struct x v; v.n = 1;", "f"),
        ("struct x u = {1, 2}, v; u.v = 1; v.inner.n = 1;", "f"),
        ("struct x v[2]; v[i].n = 1;", "f"),
        ("foreign_type v; memcpy(v.text, p, 1);", "f"),
        ('struct x v; /* v */ puts("v"); buf_init(&v.text, sizeof(v));', "f"),
        ("struct x v; passes_on(&v);", "by_member"),
        ("struct x *v = mem_alloc(sizeof(*v)); stream_init(&v->s);", "f"),
        ("v = n ? arena_alloc(a, n) : NULL; if (v) v->n = 1;", "f"),
        ("v = malloc(n); if (!v) return NULL; by_member(1, v);", "by_member"),
    ],
)
def test_a_member_comes_first(code, filler):
    assert findings(code) == [f"a.c:5: {filler} fills v member by member: initialize it as a whole"]


@pytest.mark.parametrize(
    "code",
    [
        "struct x v = {0}; v.n = 1;",
        "static struct x v; v.n = 1;",
        "struct x v; v = make(); v.n = 1;",
        "struct x v; whole(&v); v.n = 2;",
        "struct stat v; fstat(0, &v); v.st_size = 0;",
        "struct x *v = MEM_NEW(struct x); v->n = 1;",
        "v = mem_alloc(n); *v = (struct x){0}; v->n = 1;",
        "v = mem_alloc(n); memset(v, 0, offsetof(struct x, text)); v->n = 1;",
    ],
)
def test_the_whole_comes_first(code):
    assert findings(code) == []
