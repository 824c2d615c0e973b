/* What a site keeps although a command does not name it. */
#include "cmd/modules/sites/plan/parts.h"

/* Return the path, host or header that a value is for, in the form that is stored. */
static struct str name_in(struct str value, char separator)
{
    struct str name;

    if (!str_cut(&value, separator, &name))
        return STR_NONE;
    name.n -= str_ends(name, STR("*"));
    name.n -= name.n > 1 && str_ends(name, STR("/"));
    return str_trim(name);
}

/* Does the request replace this value of a setting? --path and --strip-path replace each other, and
 * a redirect without a source stands for those of all hosts. */
static bool is_named(const struct planner *p, const struct site_setting_row *row, struct str name)
{
    for (const struct site_value *v = p->r->first; v; v = v->next) {
        const struct site_setting_row *other = &site_settings[v->setting];
        const struct str given = row->separator ? name_in(v->text, row->separator) : STR_NONE;

        if ((other == row || (row->removal == SET_NO_PATH && other->removal == SET_NO_PATH)) &&
            (given.n ? str_eq_nocase(given, name) : !str_starts(name, STR("/"))))
            return true;
    }
    return false;
}

static void note(struct planner *p, struct str what, enum site_setting removal, struct str name)
{
    const struct str text = arena_printf(
        p->a, "the site keeps %.*s%s%.*s; --%s%s%.*s removes it", STR_ARG(what), name.n ? " " : "",
        STR_ARG(name), site_settings[removal].flag, name.n ? " " : "", STR_ARG(name));

    if (!tree_find_text(p->plan.kept, text))
        node_append(p->plan.kept, node_string(p->a, text));
}

/* The value of a header may be a secret, so no value is shown. */
void site_note_kept(struct planner *p)
{
    for (const struct site_value *v = p->shown.first; v; v = v->next) {
        const struct site_setting_row *row = &site_settings[v->setting];
        const struct str name = row->separator ? name_in(v->text, row->separator) : STR_NONE;

        if (v->setting == SET_HOSTS && !site_names_host(p, v->text))
            note(p, STR("the host"), SET_NO_HOST, v->text);
        else if (v->setting != SET_HOSTS && row->removal && !is_named(p, row, name))
            note(p, arena_printf(p->a, "its --%s", row->flag), row->removal, name);
    }
}
