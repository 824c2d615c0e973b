#include "cmd/server/api/call/api_select.h"

#include "cmd/server/publish/publish.h"
#include "mesh/analysis/relations.h"
#include "mesh/document/derivation.h"
#include "mesh/kinds/gateway.h"

/* Return the site that `site` names, or a selector with only that label; or nothing. */
static struct str site_of(struct api_call *c, struct arena *a)
{
    struct str value, key;
    struct err ignored;

    if (reply_query(c->r, STR("site"), a, &value))
        return value;
    if (reply_query(c->r, STR("labelSelector"), a, &value) && str_cut(&value, '=', &key) &&
        str_eq(key, STR(SITE_LABEL)) && common_check_label_value(value, &ignored) == 0)
        return value;
    return STR_NONE;
}

struct object_list api_find_named(struct api_call *c, const struct kind *kind, struct arena *a)
{
    const struct validate_index *index = publish_index(c->server->publish);
    const struct derivation *derived = publish_derivation(c->server->publish);
    const struct str site = site_of(c, a);
    struct str ns = STR_NONE, name = STR_NONE;
    struct related r = {.arena = a};
    struct object_list found = {0}, some;
    struct object *const *all;
    size_t count;

    (void)reply_query(c->r, STR("namespace"), a, &ns); /* none: all */
    (void)reply_query(c->r, STR("name"), a, &name);
    all = publish_objects(c->server->publish, &count);
    if (site.n || (kind && ns.n && name.n)) {
        if (site.n)
            related_add_site(&r, index, site);
        else
            related_add_named(&r, index, kind->id, ns, name);
        some = related_sorted(&r);
        all = some.items;
        count = some.count;
    }
    for (size_t i = 0; i < count; i++) {
        const struct object_meta *m = &all[i]->meta;

        if ((!kind || m->kind == kind) && (ns.n == 0 || str_eq(m->ns, ns)) &&
            (name.n == 0 || str_eq(m->name, name)) && !derivation_find(derived, m))
            object_list_add(&found, a, all[i]);
    }
    return found;
}
