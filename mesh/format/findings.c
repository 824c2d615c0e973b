#include "mesh/format/findings.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/format/finding_codes.h"
#include "mesh/format/json_writer.h"

void findings_init(struct findings *f, struct arena *arena)
{
    *f = (struct findings){.arena = arena};
}

void findings_refuse_unsafe(struct findings *f)
{
    for (struct finding *x = f->first; x; x = x->next)
        x->severity = x->is_unsafe ? SEVERITY_ERROR : x->severity;
    f->errors += f->unsafe;
    f->warnings -= f->unsafe;
    f->unsafe = 0;
    f->refuses_unsafe = true;
}

void findings_tolerate(struct findings *f, struct finding *x)
{
    x->severity = SEVERITY_WARNING;
    x->is_unsafe = false;
    f->errors--;
    f->warnings++;
}

static enum severity severity_in(const struct findings *f, enum severity severity)
{
    if (severity != SEVERITY_UNSAFE)
        return severity;
    return f->refuses_unsafe ? SEVERITY_ERROR : SEVERITY_WARNING;
}

/* Return whether it is to be listed. Warnings do not take the room of errors or unsafe findings. */
static bool count(struct findings *f, enum finding_code code, enum severity severity)
{
    size_t n;

    if (severity == SEVERITY_WARNING && f->ignored.n && finding_code_is_listed(code, f->ignored))
        return false;
    if (severity_in(f, severity) == SEVERITY_ERROR) {
        n = ++f->errors;
    } else {
        f->warnings++;
        n = severity == SEVERITY_UNSAFE ? ++f->unsafe : f->warnings - f->unsafe;
    }
    f->full = f->full || n > LIMIT_FINDINGS;
    return n <= LIMIT_FINDINGS;
}

struct finding *findings_scratch(struct findings *f)
{
    if (!f->scratch)
        f->scratch = ARENA_NEW(f->arena, struct finding);
    return f->scratch;
}

static void add(struct findings *f, struct finding *n)
{
    if (f->last)
        f->last->next = n;
    else
        f->first = n;
    f->last = n;
}

struct finding *findings_add(struct findings *f, enum finding_code code, enum severity severity,
                             const char *fmt, ...)
{
    char text[1024]; /* details quote pieces of the input: cut, they are still read */
    struct finding *n;
    va_list ap;

    if (!count(f, code, severity))
        return findings_scratch(f);
    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    n = ARENA_NEW(f->arena, struct finding);
    n->code = code;
    n->severity = severity_in(f, severity);
    n->is_unsafe = severity == SEVERITY_UNSAFE;
    n->detail = arena_str(f->arena, str_from(text));
    add(f, n);
    return n;
}

void findings_take(struct findings *f, const struct finding *x)
{
    const enum severity severity = x->is_unsafe ? SEVERITY_UNSAFE : x->severity;
    struct finding *n;

    if (!count(f, x->code, severity))
        return;
    n = ARENA_NEW(f->arena, struct finding);
    *n = *x;
    n->severity = severity_in(f, severity);
    n->next = NULL;
    add(f, n);
}

/* "spec.http[0].route" of "/spec/http/0/route". */
static void print_path(struct str pointer, struct buf *out)
{
    struct str rest = str_sub(pointer, 1, pointer.n), part;
    size_t from = out->n;

    while (str_next(&rest, '/', &part)) {
        uint64_t number;

        if (str_uint(part, 0, UINT32_MAX, &number) && out->n > from) {
            buf_printf(out, "[%.*s]", STR_ARG(part));
            continue;
        }
        if (out->n > from)
            buf_addc(out, '.');
        for (size_t i = 0; i < part.n; i++) {
            bool escaped = part.p[i] == '~' && i + 1 < part.n;

            buf_addc(out, !escaped ? part.p[i] : part.p[++i] == '1' ? '/' : '~');
        }
    }
}

/* Blanks that are none, and marks that nobody sees or that turn the text around. */
static bool is_invisible(unsigned c)
{
    return c == 0xA0 || (c >= 0x200B && c <= 0x200F) || (c >= 0x2028 && c <= 0x202E) || (c >= 0x2060 && c <= 0x2069) || c == 0xFEFF;
}

/* Findings quote what stands in files: nothing of it moves a terminal's cursor, or hides. */
static void add_shown(struct buf *out, struct str s)
{
    for (size_t i = 0, n; i < s.n; i += n) {
        const unsigned char *p = (const unsigned char *)s.p + i;
        unsigned c = p[0];

        n = MAX(str_utf8(str_sub(s, i, 4)), 1);
        if (n == 2)
            c = (p[0] & 31u) << 6 | (p[1] & 63u);
        else if (n == 3)
            c = (p[0] & 15u) << 12 | (p[1] & 63u) << 6 | (p[2] & 63u);
        if (c == '\n' || c == '\t')
            buf_adds(out, c == '\n' ? "\\n" : "\\t");
        else if (c < 0x20 || (c >= 0x7F && c < 0xA0) || is_invisible(c))
            buf_printf(out, "\\u%04x", c);
        else
            buf_add(out, str_sub(s, i, n));
    }
}

void finding_print_text(const struct finding *f, struct buf *out)
{
    bool has_path = str_starts(f->pointer, STR("/spec")) || str_starts(f->pointer, STR("/metadata"));

    buf_printf(out, "WEFT%d ", (int)f->code);
    if (f->severity == SEVERITY_WARNING)
        buf_adds(out, "warning: ");
    add_shown(out, f->detail);
    if (f->object.n) {
        buf_adds(out, " in ");
        add_shown(out, f->object);
    }
    if (has_path) {
        buf_adds(out, f->object.n ? ", " : " at ");
        print_path(f->pointer, out);
    }
    if (f->hint.n) {
        buf_adds(out, ": ");
        add_shown(out, f->hint);
    }
}

void finding_print(const struct finding *f, struct buf *out)
{
    add_shown(out, f->file.n ? f->file : STR("input"));
    if (f->line)
        buf_printf(out, ":%u", f->line);
    if (f->line && f->column)
        buf_printf(out, ":%u", f->column);
    buf_adds(out, ": ");
    finding_print_text(f, out);
}

void finding_print_unsafe(const struct finding *f, struct str command, struct buf *out)
{
    add_shown(out, f->object);
    buf_printf(out, " leaves access wider than it says (WEFT%d", (int)f->code);
    if (f->pointer.n) {
        buf_adds(out, " at ");
        print_path(f->pointer, out);
    }
    buf_printf(out, "): %.*s says why; correct the document", STR_ARG(command));
    if (f->code == FIND_WORKLOAD_PORT)
        buf_adds(out, ", or keep it if a host or Gateway with that port is yet to come");
}

static void number(struct json_writer *w, const char *name, unsigned value)
{
    if (value)
        json_uint(w, name, value);
}

static void finding_json(const struct finding *f, struct json_writer *w)
{
    json_object(w, NULL);
    json_strf(w, "code", "WEFT%d", (int)f->code);
    json_cstr(w, "severity", f->severity == SEVERITY_ERROR ? "error" : "warning");
    json_str_if(w, "file", f->file);
    number(w, "line", f->line);
    number(w, "column", f->column);
    number(w, "document", f->document);
    json_str_if(w, "object", f->object);
    json_str_if(w, "pointer", f->pointer);
    json_str_if(w, "detail", f->detail);
    json_str_if(w, "hint", f->hint);
    json_end(w);
}

void findings_json(const struct findings *f, enum severity severity, struct buf *out)
{
    struct json_writer w = json_writer(out);

    json_array(&w, NULL);
    for (const struct finding *n = f->first; n; n = n->next) {
        if (n->severity == severity)
            finding_json(n, &w);
    }
    json_end(&w);
}

size_t findings_errors_besides(const struct findings *f, enum finding_code code)
{
    size_t n = f->errors;

    for (const struct finding *x = f->first; x && n > 0; x = x->next)
        n -= x->code == code && x->severity == SEVERITY_ERROR;
    return n;
}

int findings_err(const struct findings *f, struct err *err)
{
    const struct finding *n = f->first;
    struct buf text;

    while (n && n->severity != SEVERITY_ERROR)
        n = n->next;
    if (!n)
        return err_set(err, ERR_INVALID, "%zu problems", f->errors);
    buf_init(&text, ERR_TEXT_MAX);
    finding_print(n, &text);
    err_set(err, ERR_INVALID, "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
    if (f->errors > 1)
        err_wrap(err, "%zu problems, the first", f->errors);
    return -1;
}
