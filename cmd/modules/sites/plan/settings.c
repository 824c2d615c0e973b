#include "cmd/modules/sites/plan/settings.h"

const struct site_setting_row site_settings[SITE_SETTINGS] = {
    [SET_HOSTS] = {"hosts", NULL, SITE_REPEATED, SET_NO_HOST, 0},
#define SETTING(id, member, flag, letter, kind, value, removal, separator, help)                   \
    [SET_##id] = {member, flag, SITE_##kind, SET_##removal, separator},
#include "cmd/modules/sites/plan/settings.def"
#undef SETTING
};

void site_add(struct site_spec *s, enum site_setting id, struct str text, struct arena *a)
{
    struct site_value *v = ARENA_NEW(a, struct site_value);

    *v = (struct site_value){id, text, NULL};
    *(s->last ? &s->last->next : &s->first) = v;
    s->last = v;
}

struct site_value *site_seek(struct site_value *v, enum site_setting id)
{
    while (v && v->setting != id)
        v = v->next;
    return v;
}

struct str site_text(const struct site_spec *s, enum site_setting id)
{
    const struct site_value *v = site_seek(s->first, id);

    return v ? v->text : STR_NONE;
}
