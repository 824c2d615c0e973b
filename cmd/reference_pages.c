#include "cmd/reference_pages.h"

#include "cmd/agent/local/admin.h"
#include "cmd/cli/call.h"
#include "cmd/cli/code_help.h"
#include "cmd/commands.h"
#include "cmd/ctl/diagnose/explain_flag.h"
#include "cmd/ctl/reference.h"
#include "cmd/ctl/reference_example.h"
#include "cmd/ctl/reference_variables.h"
#include "cmd/help.h"
#include "cmd/manual.h"
#include "cmd/server/api/api.h"
#include "cmd/server/api/api_reference.h"
#include "mesh/base/mem.h"
#include "mesh/document/settings.h"
#include "mesh/format/markdown.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/file.h"

#define PAGE_BYTES (1u << 20)

/* A text of --help. Its indented lines are examples. */
static void put_paragraphs(struct buf *out, const char *text)
{
    struct str rest = str_from(text), line;
    bool was_example = false;

    buf_addc(out, '\n');
    while (str_next(&rest, '\n', &line)) {
        bool is_example = str_starts(line, STR(" "));

        if (line.n > 0 && is_example != was_example && !str_ends(buf_str(out), STR("\n\n")))
            buf_addc(out, '\n');
        if (is_example)
            buf_printf(out, "  %.*s", STR_ARG(line));
        else
            markdown_text(out, line);
        buf_addc(out, '\n');
        was_example = is_example;
    }
}

/* ---- commands ---- */

static void put_flag(struct buf *out, const struct flag *f)
{
    buf_adds(out, "| ");
    if (f->letter)
        buf_printf(out, "`-%c`, ", f->letter);
    buf_printf(out, "`--%s` ", f->name);
    if (f->value) {
        markdown_text(out, str_from(f->value));
        buf_addc(out, ' ');
    }
    buf_adds(out, "| ");
    markdown_text(out, str_from(f->help));
    buf_adds(out, " |\n");
}

static const struct flag common_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

/* Some commands give the same name another meaning, so the help text is compared. */
static bool is_common_flag(const struct flag *f)
{
    for (size_t i = 0; i < COUNT(common_flags); i++) {
        if (str_eq(str_from(f->help), str_from(common_flags[i].help)))
            return true;
    }
    return false;
}

static void put_flags(struct buf *out, const struct command *c)
{
    size_t own = 0, common = 0;

    for (size_t i = 0; i < c->flag_count; i++) {
        if (is_common_flag(&c->flags[i]))
            continue;
        if (own++ == 0)
            buf_adds(out, "\n| Flag | Meaning |\n|---|---|\n");
        put_flag(out, &c->flags[i]);
    }
    for (size_t i = 0; i < c->flag_count; i++) {
        if (is_common_flag(&c->flags[i]))
            buf_printf(
                out, "%s`--%s`",
                common++ ? ", " : "\n[Common flags](commands.md#common-flags): ", c->flags[i].name);
    }
    if (common)
        buf_adds(out, ".\n");
}

static void put_command(struct buf *out, const struct command *c)
{
    buf_printf(out, "\n## weft %s\n\n    weft %s%s%s\n", c->name, c->name, *c->usage ? " " : "",
               c->usage);
    put_paragraphs(out, c->summary);
    if (c->details)
        put_paragraphs(out, c->details);
    put_flags(out, c);
}

static void put_anchor(struct buf *out, const struct command *c)
{
    buf_adds(out, "weft-");
    for (const char *p = c->name; *p; p++)
        buf_addc(out, *p == ' ' ? '-' : *p);
}

/* The row has the command's anchor too, so that a link needs only the name of the command. */
static void put_command_row(struct buf *out, const struct command *c)
{
    buf_adds(out, "| <a id=\"");
    put_anchor(out, c);
    buf_printf(out, "\"></a>[%s](commands-%s.md#", c->name, help_group_name(help_group_of(c)));
    put_anchor(out, c);
    buf_adds(out, ") | ");
    markdown_text(out, str_from(c->summary));
    buf_adds(out, " |\n");
}

static void put_group(struct buf *out, size_t group,
                      void (*put)(struct buf *, const struct command *))
{
    const struct command *c;

    for (size_t i = 0; (c = command_at(i)); i++) {
        if (!command_is_hidden(c) && help_group_of(c) == group)
            put(out, c);
    }
}

static void group_page(struct buf *out, size_t group)
{
    buf_printf(out,
               "# Commands: %s\n\n[Commands](commands.md) lists all commands, their common "
               "flags and the exit codes.\n",
               help_group_title(group));
    put_group(out, group, put_command);
    buf_adds(out, "\nWritten by `make reference` from the tables of commands.\n");
}

static void commands_page(struct buf *out)
{
    buf_adds(out, "# Commands\n\nEach command links to its description and flags, which "
                  "`weft COMMAND --help` also prints.\n"
                  "[The command line](command-line.md) has the rules for all commands.\n");
    for (size_t g = 0; help_group_title(g); g++) {
        buf_printf(out, "\n## %s\n\n| Command | Purpose |\n|---|---|\n", help_group_title(g));
        put_group(out, g, put_command_row);
    }
    buf_adds(out, "\n## Common flags\n\nEach command says which of these flags it takes.\n\n"
                  "| Flag | Meaning |\n|---|---|\n");
    for (size_t i = 0; i < COUNT(common_flags); i++)
        put_flag(out, &common_flags[i]);
    buf_adds(out, "\n## Exit codes\n\n| Code | Meaning |\n|---|---|\n");
    for (int i = 0; exit_code_text(i); i++)
        buf_printf(out, "| %d | %s |\n", i, exit_code_text(i));
    buf_adds(out, "\nWritten by `make reference` from the tables of commands.\n");
}

/* ---- settings ---- */

static void put_key(struct buf *out, const struct field *f, struct arena *a)
{
    buf_printf(out, "| `%s%s` | ", f->name, f->type == FIELD_LABELS ? ".KEY" : "");
    markdown_text(out, settings_value_words(f, a));
    buf_adds(out, " | ");
    if (f->flags & FIELD_REQUIRED)
        buf_adds(out, "required");
    else if (f->type != FIELD_BOOL || f->def) /* for some keys, absent is not false */
        markdown_text(out, schema_default(f, a));
    buf_adds(out, " | ");
    markdown_text(out, str_from(f->meaning));
    buf_adds(out, " |\n");
}

static void put_section(struct buf *out, const struct settings_type *t, struct arena *a)
{
    buf_printf(out, "\n### [%s%s]\n", t->name, t->is_named ? " NAME" : "");
    if (t->meaning)
        put_paragraphs(out, t->meaning);
    buf_adds(out, "\n| Key | Value | Default | Meaning |\n|---|---|---|---|\n");
    for (size_t i = 0; i < t->schema->count; i++)
        put_key(out, &t->schema->fields[i], a);
}

static void settings_page(struct buf *out)
{
    const struct settings_file *f;
    struct arena a;

    arena_init(&a);
    buf_adds(out,
             "# Settings\n\n[Settings files](settings-files.md) describes the syntax. Where "
             "neither the table nor the description\ngives a default, it is false, 0 or empty.\n");
    for (size_t i = 0; (f = manual_settings_at(i)); i++) {
        buf_printf(out, "\n## %s\n\n`%s`: %s.\n", f->page + STR("weft-").n, f->path, f->summary);
        put_paragraphs(out, f->details);
        for (size_t t = 0; t < f->type_count; t++)
            put_section(out, &f->types[t], &a);
    }
    buf_adds(out, "\nWritten by `make reference` from the tables that settings are read by.\n");
    arena_done(&a);
}

/* ---- kinds ---- */

static void kind_page(const struct kind *k, const char *dir, const char *path, struct buf *out)
{
    struct buf example, former;
    struct err err;

    buf_init(&example, PAGE_BYTES);
    buf_init(&former, PAGE_BYTES);
    reference_example(k, dir, &example);
    if (file_read(path, &former, &err))
        buf_clear(&former); /* a new page */
    reference_page(k, buf_str(&example), buf_str(&former), out);
    buf_done(&former);
    buf_done(&example);
}

/* ---- all pages ---- */

static void api_page(struct buf *out)
{
    struct api_route *routes = api_routes_new();

    buf_adds(out, "# API routes\n\n[The API](http-api.md) describes roles, formats and errors.\n");
    api_reference(routes, out);
    mem_free(routes);
    admin_reference(out);
    buf_adds(out, "\nWritten by `make reference` from the tables of routes.\n");
}

static void problems_page(struct buf *out)
{
    buf_adds(out, "# Codes of problems\n\n[Problems](../guides/troubleshooting.md#problems) says "
                  "where these codes appear.\n\n"
                  "| Code | Meaning |\n|---|---|\n");
#define PROBLEM(name, code, meaning) buf_printf(out, "| `%s` | %s |\n", code, meaning);
#include "mesh/os/problem_codes.def"
#undef PROBLEM
    buf_adds(out, "\nWritten by `make reference` from the table of problems.\n");
}

static void server_openapi(struct buf *out)
{
    struct api_route *routes = api_routes_new();

    api_write_openapi(routes, out);
    mem_free(routes);
    buf_addc(out, '\n');
}

static void agent_openapi(struct buf *out)
{
    admin_write_openapi(out);
    buf_addc(out, '\n');
}

static const struct {
    const char *name;
    void (*write)(struct buf *out);
} pages[] = {
    {"README.md", reference_index},        {"api.md", api_page},
    {"codes.md", code_help_page},          {"commands.md", commands_page},
    {"openapi-agent.json", agent_openapi}, {"openapi-server.json", server_openapi},
    {"outcomes.md", explain_flag_page},    {"problems.md", problems_page},
    {"settings.md", settings_page},        {"variables.md", reference_variables},
};

const char *reference_pages_at(const char *dir, size_t i, struct arena *a, struct buf *out)
{
    size_t place = COUNT(pages);
    const struct kind *k;

    if (i < COUNT(pages)) {
        pages[i].write(out);
        return arena_printf(a, "%s/%s", dir, pages[i].name).p;
    }
    for (size_t g = 0; help_group_name(g); g++) {
        if (place++ == i) {
            group_page(out, g);
            return arena_printf(a, "%s/commands-%s.md", dir, help_group_name(g)).p;
        }
    }
    for (size_t n = 0; (k = kind_at(n)); n++) {
        if (k->spec && place++ == i) {
            const char *path = arena_printf(a, "%s/%s.md", dir, k->singular).p;

            kind_page(k, dir, path, out);
            return path;
        }
    }
    return NULL;
}

int reference_pages_run(const struct args *a)
{
    const char *dir = a->rest[0], *path;
    struct arena arena;
    struct buf text;
    struct err err;
    int rc = file_mkdirs(dir, 0755, &err);

    arena_init(&arena);
    buf_init(&text, PAGE_BYTES);
    for (size_t i = 0; rc == 0 && (path = reference_pages_at(dir, i, &arena, &text)); i++) {
        rc = file_write(path, buf_str(&text), 0644, &err);
        buf_clear(&text);
    }
    buf_done(&text);
    arena_done(&arena);
    return rc == 0 ? EXIT_DONE : command_failed(&err);
}
