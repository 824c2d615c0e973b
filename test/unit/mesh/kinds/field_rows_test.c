/* The row of each field of a document says its rule for editors and its first release. */
#include "mesh/base/version.h"
#include "mesh/kinds/kinds.h"
#include "test/test.h"

#define OLDEST "0.2.0" /* a row without `since` claims this release */

static const struct {
    const char *release, *message, *fields;
} released[] = {
#define RELEASED(release, message, fields) {release, message, fields},
#include "test/unit/mesh/kinds/released_fields.def"
#undef RELEASED
};

static bool is_accepted(const struct field *f)
{
    return f->status != FIELD_UNSUPPORTED && f->status != FIELD_NOT_YET;
}

static size_t count_without_rule(const struct schema *message)
{
    size_t count = 0;

    for (size_t i = 0; i < message->count; i++) {
        const struct field *f = &message->fields[i];

        if (!is_accepted(f))
            continue;
        if (f->editor == EDITOR_UNLISTED) {
            print_error("%s.%s needs .editor: see mesh/schema/editor_rule.h\n", message->name,
                        f->name);
            count++;
        }
        if (f->message && !editor_rule_always_refuses(f->editor))
            count += count_without_rule(f->message);
    }
    return count;
}

TEST(every_field_that_an_editor_can_reach_has_a_rule)
{
    const struct kind *k;

    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (k->spec && k->id != KIND_MESH_CONFIG && k->id != KIND_MESH_NETWORKS &&
            k->id != KIND_PROXY_CONFIG && k->id != KIND_IDENTITY_PROVIDER)
            CHECK_INT(count_without_rule(k->spec), 0);
    }
}

/* Check that a released field names its release, and any other field a later one than all. */
static bool has_right_release(const struct schema *message, const struct field *f)
{
    const struct str since = str_from(f->since ? f->since : OLDEST);
    bool is_later = true;

    for (size_t i = 0; i < COUNT(released); i++) {
        if (strcmp(released[i].message, message->name) == 0 &&
            str_has_word(str_from(released[i].fields), str_from(f->name)))
            return str_eq(since, str_from(released[i].release));
        is_later = is_later && version_compare(since, str_from(released[i].release)) > 0;
    }
    return is_later;
}

static size_t count_without_release(const struct schema *message)
{
    size_t count = 0;

    for (size_t i = 0; i < message->count; i++) {
        const struct field *f = &message->fields[i];

        if (!is_accepted(f))
            continue;
        if (!has_right_release(message, f)) {
            print_error("%s.%s needs .since with its first release, which for a new field is the "
                        "next one\n",
                        message->name, f->name);
            count++;
        }
        if (f->message)
            count += count_without_release(f->message);
    }
    return count;
}

TEST(every_field_names_its_first_release)
{
    const struct kind *k;

    for (size_t i = 0; (k = kind_at(i)); i++) {
        if (k->spec)
            CHECK_INT(count_without_release(k->spec), 0);
    }
}
