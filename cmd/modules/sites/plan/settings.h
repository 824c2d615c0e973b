/* A site as people describe it: its hosts, and values for the rows of settings.def. The command
 * fills it from its flags, the API from a body, and site_show() from the stored documents.
 *
 * Ownership: values live in the arena, and borrow their texts.
 */
#pragma once

#include "mesh/base/arena.h"

enum site_setting {
    SET_NONE,
    SET_HOSTS, /* the arguments of the command */
#define SETTING(id, ...) SET_##id,
#include "cmd/modules/sites/plan/settings.def"
#undef SETTING
    SITE_SETTINGS
};

enum site_kind { SITE_SWITCH, SITE_TEXT, SITE_REPEATED };

extern const struct site_setting_row {
    const char *member, *flag;
    enum site_kind kind;
    enum site_setting removal;
    char separator;
} site_settings[SITE_SETTINGS];

struct site_value {
    enum site_setting setting;
    struct str text; /* empty for a switch */
    struct site_value *next;
};

struct site_spec {
    struct site_value *first, *last; /* in the order in which they were given */
};

void site_add(struct site_spec *s, enum site_setting id, struct str text, struct arena *a);
/* Return the first value of the setting from `v` on, or NULL. */
struct site_value *site_seek(struct site_value *v, enum site_setting id);
struct str site_text(const struct site_spec *s,
                     enum site_setting id); /* of its first value, or empty */
