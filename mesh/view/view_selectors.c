/* Lists the selectors of access policies that the services of a host could match. */
#include "mesh/catalog/parts.h"
#include "mesh/catalog/selectors.h"
#include "mesh/kinds/protection.h"
#include "mesh/view/view_parts.h"

static void add_selector(struct selectors *to, const struct object *o, struct str ns,
                         const struct labels *labels, struct str app)
{
    if (!selectors_is_listed(labels) ||
        (labels_have_key(labels, STR("app")) && !str_eq(labels_get(labels, STR("app")), app)))
        return;
    if (selectors_is_access_policy(o))
        selectors_add(to, ns, labels);
    if (protection_is_in(o))
        selectors_add_document(to, o);
}

static void add_policy(const struct view_builder *x, const struct object *o,
                       const struct local_service *s, struct selectors *to)
{
    const struct policy_target *target = catalog_policy_target(o);
    const struct str app = labels_get(&s->labels, STR("app"));
    const struct target_ref *t;

    add_selector(to, o, str_eq(o->meta.ns, x->all->root_namespace) ? STR_NONE : o->meta.ns,
                 view_selector_of(o), app);
    for (size_t i = 0; target && str_eq(o->meta.ns, s->ns) && (t = policy_target_at(target, i));
         i++) {
        const struct object *service = catalog_target(x->all, o->meta.ns, t);

        if (service)
            add_selector(to, o, o->meta.ns, catalog_service_selector(service), app);
    }
}

static void add_policies(const struct view_builder *x, struct str ns, struct str app,
                         const struct local_service *s, struct selectors *to)
{
    const struct multimap_list list =
        view_cache_documents(x->cache, LIST_SELECTORS, ns, app, STR_NONE);

    for (size_t i = 0; i < list.count && !to->is_incomplete; i++)
        add_policy(x, list.items[i], s, to);
}

void view_put_selectors(struct view_builder *x)
{
    struct selectors list = {0};

    if (!x->v->wants_selectors || x->to.picked)
        return;
    for (size_t i = 0; i < x->namespace_count; i++)
        view_record_name(x, VIEW_NAMESPACE, x->namespaces[i], STR_NONE);
    for (size_t i = 0; i < x->v->service_count; i++) {
        const struct local_service *s = &x->v->services[i];
        const struct str namespaces[] = {s->ns, x->all->root_namespace};

        view_record_name(x, VIEW_SELECTORS, labels_get(&s->labels, STR("app")), STR_NONE);
        for (size_t k = 0; k < COUNT(namespaces); k++) {
            add_policies(x, namespaces[k], STR_NONE, s, &list);
            add_policies(x, namespaces[k], labels_get(&s->labels, STR("app")), s, &list);
        }
    }
    if (list.count == 0 && list.document_count == 0)
        return;
    buf_clear(&x->to.text);
    selectors_write(&list, &x->to.text);
    view_put_own_text(&x->to, STR(SELECTORS_KEY));
}
