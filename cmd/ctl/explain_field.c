#include "cmd/ctl/explain_field.h"

#include <stdio.h>
#include <string.h>

#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "mesh/base/buf.h"
#include "mesh/document/field_doc.h"
#include "mesh/format/json_writer.h"

#define ANSWER_BYTES (4u << 20)
#define TREE_DEPTH   16

/* ---- for people ---- */

static void print_list(void)
{
    const struct kind *k;

    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (k->spec)
            printf("%-24s %s%s\n", k->name, k->meaning,
                   k->status == FIELD_NOT_YET ? " (not supported yet)" : "");
    }
}

static void print_members(const struct schema *s, struct arena *a, unsigned depth, bool is_tree)
{
    for (size_t i = 0; s && i < s->count; i++) {
        const struct field *f = &s->fields[i];
        struct str type = field_type_words(f, a);
        const char *mark = f->status == FIELD_BUILT ? "" : field_status_words(f->status);

        printf("%*s%-*s  %-*.*s", (int)(2 + 2 * depth), "", (int)(28 - MIN(2 * depth, 20u)),
               f->name, is_tree ? 0 : 24, STR_ARG(type));
        if (!is_tree)
            printf("  %s", f->meaning);
        printf("%s%s%s\n", mark[0] ? " (" : "", mark, mark[0] ? ")" : "");
        if (is_tree && depth < TREE_DEPTH && f->status != FIELD_UNSUPPORTED)
            print_members(field_members(f), a, depth + 1, true);
    }
}

static void print_line(const char *title, struct str text)
{
    if (text.n)
        printf("%-9s %.*s\n", title, STR_ARG(text));
}

static void print_place(const struct field_place *p, struct arena *a, bool is_tree)
{
    const struct schema *members = field_place_members(p);
    const struct field *f = p->field;

    print_line("path", p->path);
    if (f) {
        print_line("meaning", str_from(f->meaning));
        print_line("type", field_type_words(f, a));
        print_line("default", field_default_words(f, a));
        print_line("rules", field_rules(p->in, f, a));
        print_line("status", str_from(field_status_words(f->status)));
    } else {
        print_line("meaning", str_from(p->kind->meaning));
        print_line("status", str_from(field_status_words(p->kind->status)));
    }
    if (!members)
        return;
    printf("\nmembers of %s:\n", members->name);
    print_members(members, a, 0, is_tree);
}

/* ---- for programs ---- */

static void put_field(struct json_writer *w, const struct schema *s, const struct field *f, struct arena *a)
{
    json_str(w, "type", field_type_words(f, a));
    json_str(w, "meaning", str_from(f->meaning));
    json_str(w, "default", field_default_words(f, a));
    json_str(w, "rules", field_rules(s, f, a));
    json_str(w, "status", str_from(field_status_words(f->status)));
    json_bool(w, "required", f->flags & FIELD_REQUIRED);
}

static void put_members(struct json_writer *w, const struct schema *s, struct arena *a, unsigned depth)
{
    json_array(w, "members");
    for (size_t i = 0; s && i < s->count; i++) {
        const struct field *f = &s->fields[i];

        json_object(w, NULL);
        json_str(w, "name", str_from(f->name));
        put_field(w, s, f, a);
        if (depth > 0)
            put_members(w, field_members(f), a, depth - 1);
        json_end(w);
    }
    json_end(w);
}

static int print_json(const struct field_place *p, struct arena *a, bool is_tree)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    buf_init(&b, ANSWER_BYTES);
    json_object(&w, NULL);
    json_str(&w, "path", p->path);
    if (p->field) {
        put_field(&w, p->in, p->field, a);
    } else {
        json_str(&w, "meaning", str_from(p->kind->meaning));
        json_str(&w, "status", str_from(field_status_words(p->kind->status)));
    }
    put_members(&w, field_place_members(p), a, is_tree ? TREE_DEPTH : 0);
    json_end(&w);
    printf("%.*s\n", STR_ARG(buf_str(&b)));
    buf_done(&b);
    return EXIT_DONE;
}

static void print_list_json(void)
{
    struct output_object o;
    struct json_writer *w = output_begin(&o);
    const struct kind *k;

    json_array(w, "items");
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (!k->spec)
            continue;
        json_object(w, NULL);
        json_cstr(w, "name", k->name);
        json_cstr(w, "meaning", k->meaning);
        json_cstr(w, "status", field_status_words(k->status));
        json_end(w);
    }
    json_end(w);
    output_end(&o);
}

int explain_field_run(const struct args *args)
{
    bool is_tree = args_has(args, "recursive");
    struct screen_page page = {0};
    struct field_place p;
    struct arena a;
    struct err err;
    int code = EXIT_DONE;

    if (args->rest_count == 0)
        args_warn(args, "recursive", "without a kind or a field");
    if (!output_is_json(args))
        screen_page_begin(&page, false);
    arena_init(&a);
    if (args->rest_count == 0)
        (output_is_json(args) ? print_list_json : print_list)();
    else if (field_place_find(str_from(args->rest[0]), &a, &p, &err))
        code = command_failed(&err);
    else if (output_is_json(args))
        code = print_json(&p, &a, is_tree);
    else
        print_place(&p, &a, is_tree);
    screen_page_end(&page, 8);
    arena_done(&a);
    return code;
}
