/* The list of an editor's fields has every field of the kinds that an editor may apply. */
#include "cmd/server/auth/editor_fields.h"

#include "mesh/base/map.h"
#include "mesh/kinds/kinds.h"
#include "test/test.h"

struct survey {
    struct arena arena;
    struct map fields; /* a set of "MESSAGE FIELD" */
    size_t unlisted;
};

static struct str key_of(struct survey *s, const char *message, struct str field)
{
    return arena_printf(&s->arena, "%s %.*s", message, STR_ARG(field));
}

static void survey_message(struct survey *s, const struct schema *message)
{
    for (size_t i = 0; i < message->count; i++) {
        const struct field *f = &message->fields[i];
        enum editor_rule rule = editor_field_rule(message, str_from(f->name));

        if (f->status == FIELD_UNSUPPORTED || f->status == FIELD_NOT_YET)
            continue;
        map_put(&s->fields, key_of(s, message->name, str_from(f->name)), s);
        if (rule == EDITOR_UNLISTED) {
            print_error("%s.%s is on no list: see cmd/server/auth/editor_fields.h\n", message->name,
                        f->name);
            s->unlisted++;
        }
        if (f->message && !editor_rule_always_refuses(rule))
            survey_message(s, f->message);
    }
}

static void survey_kinds(struct survey *s)
{
    const struct kind *k;

    *s = (struct survey){0};
    arena_init(&s->arena);
    map_init(&s->fields);
    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (k->spec && k->id != KIND_MESH_CONFIG && k->id != KIND_MESH_NETWORKS &&
            k->id != KIND_PROXY_CONFIG && k->id != KIND_IDENTITY_PROVIDER)
            survey_message(s, k->spec);
    }
}

static void survey_done(struct survey *s)
{
    map_done(&s->fields);
    arena_done(&s->arena);
}

TEST(every_field_is_on_a_list)
{
    struct survey s;

    survey_kinds(&s);
    CHECK_INT(s.unlisted, 0);
    survey_done(&s);
}

TEST(every_listed_field_exists_and_is_listed_once)
{
    struct survey s;

    survey_kinds(&s);
    for (const struct editor_field_row *row = editor_fields; row->message; row++) {
        struct str rest = str_from(row->fields), field;

        while (str_next(&rest, ' ', &field)) {
            if (!map_del(&s.fields, key_of(&s, row->message, field)))
                fail_msg("%s.%.*s is no field, or has two rows", row->message, STR_ARG(field));
        }
    }
    survey_done(&s);
}
