#include "cmd/ctl/reference.h"

#include <string.h>

#include "mesh/document/field_doc.h"
#include "mesh/format/markdown.h"

#define MESSAGES_MAX 128

/* Messages of one kind, each once, in the order in which they are met. */
struct messages {
    const struct schema *list[MESSAGES_MAX];
    size_t count;
};

static void gather(struct messages *m, const struct schema *s)
{
    for (size_t i = 0; i < m->count; i++) {
        if (m->list[i] == s)
            return;
    }
    if (m->count == MESSAGES_MAX)
        return;
    m->list[m->count++] = s;
    for (size_t i = 0; i < s->count; i++) {
        const struct schema *members = field_members(&s->fields[i]);

        if (members && s->fields[i].status != FIELD_UNSUPPORTED)
            gather(m, members);
    }
}

/* With a link to the message's own table, which has the anchor that its heading gets. */
static void put_type(struct buf *b, const struct field *f, struct arena *a)
{
    const struct schema *m = field_members(f);
    struct str words = field_type_words(f, a);

    if (!m || f->status == FIELD_UNSUPPORTED) {
        markdown_text(b, words);
        return;
    }
    buf_addc(b, '[');
    markdown_text(b, words);
    buf_adds(b, "](#");
    for (const char *p = m->name; *p; p++)
        buf_addc(b, *p >= 'A' && *p <= 'Z' ? (char)(*p - 'A' + 'a') : *p);
    buf_addc(b, ')');
}

static void put_row(struct buf *b, const struct schema *s, const struct field *f, struct arena *a)
{
    struct str rules = field_rules(s, f, a), def = field_default_words(f, a);

    buf_printf(b, "| `%s` | ", f->name);
    put_type(b, f, a);
    buf_adds(b, " | ");
    markdown_text(b, def);
    buf_adds(b, " | ");
    if (f->status == FIELD_NOT_YET)
        buf_adds(b, "(not supported yet) ");
    markdown_text(b, str_from(f->meaning));
    if (rules.n)
        buf_addc(b, ' ');
    markdown_text(b, rules);
    buf_adds(b, " |\n");
}

static void put_message(struct buf *b, const struct schema *s, bool is_spec, struct arena *a)
{
    buf_printf(b, "\n## %s\n\n| Field | Type | Default | Meaning |\n|---|---|---|---|\n",
               is_spec ? "spec" : s->name);
    for (size_t i = 0; i < s->count; i++)
        put_row(b, s, &s->fields[i], a);
}

static void put_names(struct buf *b, const struct kind *k)
{
    if (strcmp(kind_word(k), k->name) != 0)
        buf_printf(b, "In YAML and JSON it is written `kind: %s`, with ", kind_word(k));
    buf_adds(b, "apiVersion ");
    for (size_t i = 0; i < COUNT(k->versions) && k->versions[i]; i++)
        buf_printf(b, "%s`%s%s%s`", i ? ", " : "", k->group, k->group[0] ? "/" : "",
                   k->versions[i]);
    buf_printf(b, ". On the command line `%s`, `%s`", k->singular, k->plural);
    for (size_t i = 0; i < COUNT(k->shorts) && k->shorts[i]; i++)
        buf_printf(b, ", `%s`", k->shorts[i]);
    buf_adds(b, ".\n");
}

/* The notes are not generated. They begin with a mark, and end at the first table of fields. */
static struct str find_notes(struct str page)
{
    size_t at;

    if (!str_find(page, STR("\n<!-- NOTES:"), &at))
        return STR("");
    page = str_sub(page, at, page.n - at);
    return str_find(page, STR("\n## spec\n"), &at) ? str_sub(page, 0, at) : page;
}

void reference_page(const struct kind *k, struct str example, struct str former, struct buf *out)
{
    struct str notes = find_notes(former);
    struct messages m = {0};
    struct arena a;

    arena_init(&a);
    buf_printf(out, "# %s\n\n%s\n\n%.*s", k->name, k->meaning, STR_ARG(example));
    put_names(out, k);
    if (k->status == FIELD_NOT_YET)
        buf_adds(out,
                 "\nDocuments of this kind are read and checked in full, and not supported yet.\n");
    buf_printf(out, "%.*s", STR_ARG(notes));
    gather(&m, k->spec);
    for (size_t i = 0; i < m.count; i++)
        put_message(out, m.list[i], i == 0, &a);
    buf_adds(out, "\nWritten by `make reference` from the tables that documents are read by.\n");
    arena_done(&a);
}

/* ---- the index, and what is not supported ---- */

static void put_not_yet_fields(struct buf *b, const struct kind *k, const struct schema *s)
{
    for (size_t i = 0; i < s->count; i++) {
        const struct field *f = &s->fields[i];

        if (f->status == FIELD_NOT_YET)
            buf_printf(b, "| %s | `%s.%s` |\n", k->name, s->name, f->name);
        for (const struct field_value *v = f->values; v && v->name; v++) {
            if (v->status == FIELD_NOT_YET && f->status == FIELD_BUILT)
                buf_printf(b, "| %s | `%s.%s: %s` |\n", k->name, s->name, f->name, v->name);
        }
        if (f->partly)
            buf_printf(b, "| %s | `%s.%s`: %s |\n", k->name, s->name, f->name, f->partly);
    }
}

static void put_reason(struct buf *b, const char *reason)
{
    markdown_text(b, str_from(reason ? reason : ""));
    buf_adds(b, " |\n");
}

static void put_unsupported_fields(struct buf *b, const struct kind *k, const struct schema *s)
{
    for (size_t i = 0; i < s->count; i++) {
        const struct field *f = &s->fields[i];

        if (f->status == FIELD_UNSUPPORTED) {
            buf_printf(b, "| %s | `%s.%s` | ", k->name, s->name, f->name);
            put_reason(b, f->reason);
            continue;
        }
        for (const struct field_value *v = f->values; v && v->name; v++) {
            if (v->status != FIELD_UNSUPPORTED)
                continue;
            buf_printf(b, "| %s | `%s.%s: %s` | ", k->name, s->name, f->name, v->name);
            put_reason(b, v->reason);
        }
    }
}

static void put_messages_of_kinds(struct buf *b,
                                  void (*put)(struct buf *, const struct kind *, const struct schema *))
{
    const struct kind *k;

    for (size_t i = 0; (k = kind_at(i)); i++) {
        struct messages m = {0};

        if (k->spec)
            gather(&m, k->spec);
        for (size_t n = 0; n < m.count; n++)
            put(b, k, m.list[n]);
    }
}

void reference_index(struct buf *out)
{
    const struct kind *k;

    buf_adds(out, "# Reference\n\n[Commands](commands.md), [settings](settings.md), "
                  "[API routes](api.md), [limits](limits.md),\n[metrics](metrics.md), "
                  "[response flags](outcomes.md), [variables](variables.md),\n"
                  "[problems](problems.md), [codes of findings](codes.md) and "
                  "[annotations and labels](annotations.md).\n\n"
                  "## Documents\n\n`weft explain-field` prints the same descriptions.\n\n"
                  "| Kind | |\n|---|---|\n");
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (k->spec)
            buf_printf(out, "| [%s](%s.md) | %s%s |\n", k->name, k->singular, k->meaning,
                       k->status == FIELD_NOT_YET ? " (not supported yet)" : "");
        else
            buf_printf(out, "| %s | %s |\n", k->name, k->meaning);
    }
    buf_adds(out, "\n## Unsupported fields\n\nweft refuses these fields and values with "
                  "[WEFT1501](codes.md#weft1501), and never ignores them.\n`weft lint -f FILES` finds "
                  "them in your documents. [Some kinds](../istio/README.md) are refused as a whole.\n\n"
                  "| Kind | Field | Reason, or what to use instead |\n|---|---|---|\n");
    put_messages_of_kinds(out, put_unsupported_fields);
    buf_adds(out, "\nThe same code refuses `metadata.generateName`, the fields of a ServiceAccount, a "
                  "`targetRef` to a\nGatewayClass, `HTTP_PROXY` in a Sidecar's "
                  "`ingress`, and the `environmentVariables` that\nconfigure Istio or Envoy. In a "
                  "MeshConfig it refuses `verifyCertificateAtClient: false`, and `chain` in\nthe "
                  "details of a client's certificate.\n");
    buf_adds(out, "\n### Not supported yet\n\nThese are refused with [WEFT1601](codes.md#weft1601), as is "
                  "the annotation `proxy.istio.io/config`.\n\n"
                  "| Kind | Field |\n|---|---|\n");
    put_messages_of_kinds(out, put_not_yet_fields);
    buf_adds(out, "\nWritten by `make reference` from the tables that documents are read by.\n");
}
