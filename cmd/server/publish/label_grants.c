#include "cmd/server/publish/label_grants.h"

#include "cmd/server/publish/label_holders.h"
#include "cmd/server/publish/publish.h"
#include "mesh/catalog/entitlement.h"
#include "mesh/catalog/parts.h"
#include "mesh/document/derivation.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/common.h"
#include "mesh/kinds/gateway.h"
#include "mesh/kinds/workload_group.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/namespace_list.h"
#include "mesh/view/withheld.h"
#include "store/records/label_rows.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"
#include "store/records/registry.h"

/* Hosts leave room for an administrator's grants. */
#define CLAIMS_MAX (LABEL_ROW_MAX / 2)

static struct str text_of(const struct label *l, struct arena *a)
{
    return arena_printf(a, "%.*s=%.*s", STR_ARG(l->key), STR_ARG(l->value));
}

/* Is the value the name of a service? The label of a Gateway's name is granted like `app`. */
static bool is_app(const struct label *l)
{
    return str_eq(l->key, STR("app")) || str_eq(l->key, STR(GATEWAY_NAME_LABEL));
}

static struct label_list *list_for(struct label_row *row, const struct local_service *svc)
{
    return &row->roles[svc->is_gateway ? LABEL_OF_GATEWAY : LABEL_OF_SERVICE];
}

/* Return the workload's labels, and its role if it is a gateway. */
static struct labels declared(const struct local_service *svc, struct arena *a)
{
    struct labels all = {ARENA_ARRAY(a, svc->labels.count + 1, struct label), 0};

    for (size_t i = 0; i < svc->labels.count; i++)
        all.items[all.count++] = svc->labels.items[i];
    if (model_is_gateway(svc))
        all.items[all.count++] = entitlement_gateway_selector(NULL)->items[0];
    return all;
}

static struct local_service service_of(const struct registry_workload *w, struct arena *a)
{
    struct local_service svc = {
        .ns = w->ns, .name = w->service, .consul = w->consul, .is_gateway = w->port_count == 0};

    svc.labels = (struct labels){ARENA_ARRAY(a, w->label_count + 1, struct label), w->label_count};
    for (size_t i = 0; i < w->label_count; i++)
        svc.labels.items[i] = (struct label){w->labels[i].name, w->labels[i].value};
    return svc;
}

static int may_offer(const struct server_state *s, const struct registry_host *h, struct str ns,
                     struct str name, struct err *err)
{
    const struct registry_service *known = registry_service(s->registry, ns, name);

    return registry_may(s->registry, h->id, ns, name, known ? known->account : name, err);
}

static bool is_granted_by_name(const struct registry_host *h, struct str ns, struct str name)
{
    for (size_t i = 0; i < h->grant_count; i++) {
        if (str_eq(h->grants[i].ns, ns) && str_eq(h->grants[i].service, name))
            return true;
    }
    return false;
}

static bool has_whole_namespace(const struct registry_host *h, struct str ns)
{
    return is_granted_by_name(h, ns, STR("*"));
}

/* Report whether the label is an `app` that is granted with the name of a service. */
static bool comes_with_name(const struct registry_host *h, const struct local_service *svc,
                            const struct label *l)
{
    return is_app(l) && ((!svc->is_gateway && str_eq(l->value, svc->name) && h->unrestricted) ||
                         is_granted_by_name(h, svc->ns, l->value));
}

/* Report whether a token has reserved the label. Many services share the common ones. */
static bool is_reserved(const struct server_state *s, const struct label *l, struct str text)
{
    bool reserved = false;
    struct err err;

    if (!entitlement_is_common(l->key) && label_is_reserved(s->store, text, &reserved, &err))
        log_error("a label counts as reserved label=%.*s: %s", STR_ARG(text), err.text);
    return reserved;
}

/* Of the common labels, only the role of a gateway is recorded. */
static bool is_recorded(const struct label *l)
{
    return !entitlement_is_common(l->key) || str_eq(l->key, STR(GATEWAY_LABEL));
}

static bool row_grants(const struct registry_host *h, const struct local_service *svc,
                       struct label_row *row, const struct label *l, struct str text)
{
    if (label_list_has(list_for(row, svc), text))
        return true;
    if (label_list_has(&row->roles[LABEL_OF_TOKEN], text))
        return is_granted_by_name(h, svc->ns, svc->name);
    return h->unrestricted && !is_recorded(l) && !label_list_has(&row->revoked, text);
}

static bool counts_in_namespace(const struct server_state *s, const struct registry_host *h,
                                const struct local_service *svc, const struct label_row *row,
                                const struct label *l, struct str text)
{
    if (!svc->is_gateway && label_list_has(&row->roles[LABEL_OF_NAMESPACE], text))
        return true;
    return has_whole_namespace(h, svc->ns) && !label_list_has(&row->revoked, text) &&
           !is_reserved(s, l, text);
}

void label_grants_mark(const struct server_state *s, const struct registry_host *h,
                       struct local_service *svc, struct arena *a)
{
    struct labels all = declared(svc, a);
    struct label_row row;
    bool is_read = false, has_failed = false;
    struct err err;

    svc->ungranted = (struct labels){all.items, 0};
    svc->namespace_only = (struct labels){ARENA_ARRAY(a, all.count, struct label), 0};
    for (size_t i = 0; i < all.count; i++) {
        const struct label *l = &all.items[i];

        if (comes_with_name(h, svc, l))
            continue;
        if (!is_read && label_row_get(s->store, svc->ns, svc->name, a, &row, &err)) {
            log_error("the labels of a service count as not granted service=%.*s/%.*s: %s",
                      STR_ARG(svc->ns), STR_ARG(svc->name), err.text);
            problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_GRANTS_UNREAD,
                              "the labels of service %.*s/%.*s count as not granted, because its "
                              "grants cannot be read: %s; check the server's disk, and restart "
                              "the server",
                              STR_ARG(svc->ns), STR_ARG(svc->name), err.text);
            has_failed = true;
        }
        is_read = true;
        if (!has_failed && row_grants(h, svc, &row, l, text_of(l, a)))
            continue;
        if (!has_failed && counts_in_namespace(s, h, svc, &row, l, text_of(l, a)))
            svc->namespace_only.items[svc->namespace_only.count++] = *l;
        svc->ungranted.items[svc->ungranted.count++] = *l;
    }
}

bool label_grants_select_gateway(const struct server_state *s, const struct registry_workload *w,
                                 const struct object *gateway)
{
    const struct registry_host *h = registry_host(s->registry, w->host);
    const struct gateway *g = gateway->spec;
    struct local_service svc;
    struct arena a;
    bool selects;

    if (!h)
        return false;
    arena_init(&a);
    svc = service_of(w, &a);
    label_grants_mark(s, h, &svc, &a);
    selects = entitlement_selects_gateway(&svc, gateway->meta.ns, &g->selector);
    arena_done(&a);
    return selects;
}

/* ---- claims ---- */

struct claim {
    struct server_state *server;
    const struct registry_host *host;
    const struct local_service *svc;
    struct arena arena;
    struct label_row row;
    struct label_row *others; /* of the namespace; read on first use */
    size_t other_count;
    bool is_trial;
};

static bool is_of_group(const struct claim *c, struct label l)
{
    const struct object *o = catalog_object(publish_catalog(c->server->publish),
                                            KIND_WORKLOAD_GROUP, c->svc->ns, c->svc->name);
    const struct workload_group *g = o ? o->spec : NULL;
    const struct labels one = {&l, 1};

    return g && !c->svc->is_gateway &&
           (labels_match(&g->metadata.labels, &one) || labels_match(&g->template.labels, &one));
}

/* A credential counts as long as it is stored, because its documents outlast it. Returns -1 after a
 * failure. */
static int has_editor(struct claim *c, struct err *err)
{
    struct operator_row *rows;
    size_t count;

    if (operator_row_list(c->server->store, &c->arena, &rows, &count, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        if (str_eq(rows[i].role, STR("edit")) && namespace_list_has(rows[i].namespaces, c->svc->ns))
            return 1;
    }
    return 0;
}

/* A grant in the root namespace is one for the mesh's own gateways, unless it came with labels. */
static bool takes_free_labels(const struct claim *c)
{
    return c->host->unrestricted ||
           (c->svc->is_gateway && c->row.roles[LABEL_OF_TOKEN].count == 0 &&
            str_eq(c->svc->ns, str_from(c->server->settings.root_namespace)));
}

/* Return 1 if a document gives something by the label to a service that the host may not offer, 0
 * if not, and -1 after a failure. */
static int is_held(struct claim *c, const struct label *l, struct err *err)
{
    struct str *holders, ns = STR_NONE;
    struct err ignored;
    size_t count;

    if (label_holders_list(c->server, c->svc, l, &c->arena, &holders, &count, err))
        return -1;
    for (size_t i = 0; i < count; i++) {
        (void)str_cut(&holders[i], '/', &ns);
        if (may_offer(c->server, c->host, ns, holders[i], &ignored))
            return 1;
    }
    return 0;
}

/* Return 1 if the label is free for this service, 0 if not, and -1 after a failure. */
static int is_free(struct claim *c, const struct label *l, struct str text, struct err *err)
{
    const struct local_service *svc = c->svc;
    struct err ignored;
    int held;

    if (!takes_free_labels(c) || !is_recorded(l) || is_reserved(c->server, l, text))
        return 0;
    if (is_app(l) && !str_eq(l->value, svc->name) &&
        may_offer(c->server, c->host, svc->ns, l->value, &ignored))
        return 0;
    held = c->host->unrestricted ? is_held(c, l, err) : 0;
    if (held)
        return held < 0 ? -1 : 0;
    if (!svc->is_gateway || entitlement_is_common(l->key))
        return 1;
    if (!c->others &&
        label_row_list(c->server->store, svc->ns, &c->arena, &c->others, &c->other_count, err))
        return -1;
    for (size_t i = 0; i < c->other_count; i++) {
        if (label_list_has(&c->others[i].roles[LABEL_OF_GATEWAY], text))
            return 0;
    }
    return 1;
}

/* Set *to to the list of the row that gets the label, or to NULL. */
static int find_list(struct claim *c, const struct label *l, struct str text,
                     struct label_list **to, struct err *err)
{
    const struct local_service *svc = c->svc;
    struct label_list *of_namespace = &c->row.roles[LABEL_OF_NAMESPACE];
    int is;

    *to = list_for(&c->row, svc);
    if (is_app(l) && str_eq(l->value, svc->name) && comes_with_name(c->host, svc, l))
        return 0;
    if (is_of_group(c, *l) && !is_reserved(c->server, l, text)) {
        is = label_list_has(of_namespace, text) ? 1 : has_editor(c, err);
        if (is)
            *to = of_namespace;
    } else {
        is = is_free(c, l, text, err);
        if (!is)
            *to = NULL;
    }
    return is < 0 ? -1 : 0;
}

static int claim_labels(struct claim *c, bool *changed, struct err *err)
{
    const struct local_service *svc = c->svc;
    struct labels all = declared(svc, &c->arena);
    bool has_added = false;

    if (label_row_get(c->server->store, svc->ns, svc->name, &c->arena, &c->row, err))
        return -1;
    for (size_t i = 0; i < all.count; i++) {
        const struct label *l = &all.items[i];
        struct str text = text_of(l, &c->arena);
        struct label_list *to;

        if (label_list_has(list_for(&c->row, svc), text) || label_list_has(&c->row.revoked, text) ||
            label_list_has(&c->row.roles[LABEL_OF_TOKEN], text) ||
            (is_app(l) && str_eq(l->value, svc->name) && !svc->is_gateway))
            continue;
        if (find_list(c, l, text, &to, err))
            return -1;
        if (to && to->count < CLAIMS_MAX)
            has_added |= label_list_add(to, text, &c->arena);
    }
    if (!has_added)
        return 0;
    *changed = true;
    return c->is_trial ? 0 : label_row_put(c->server->store, &c->row, NULL, err);
}

int label_grants_claim(struct server_state *s, const struct registry_host *h,
                       const struct local_service *svc, bool is_trial, bool *changed,
                       struct err *err)
{
    struct claim c = {.server = s, .host = h, .svc = svc, .is_trial = is_trial};
    int rc;

    arena_init(&c.arena);
    rc = claim_labels(&c, changed, err);
    arena_done(&c.arena);
    return rc;
}

/* ---- stores of earlier releases ---- */

static int adopt_workload(struct server_state *s, const struct registry_workload *w,
                          struct arena *a, struct err *err)
{
    const struct registry_host *h = registry_host(s->registry, w->host);
    struct local_service svc = service_of(w, a);
    struct label_row row = {0};
    struct label_list *own = list_for(&row, &svc);
    struct labels needed;
    bool changed = false;

    if (!h || h->state != REGISTRY_ACTIVE)
        return 0;
    label_grants_mark(s, h, &svc, a);
    needed = svc.is_gateway ? declared(&svc, a) : svc.ungranted;
    if (label_row_get(s->store, svc.ns, svc.name, a, &row, err))
        return -1;
    for (size_t i = 0; i < needed.count && own->count < LABEL_ROW_MAX; i++) {
        struct str text = text_of(&needed.items[i], a);

        changed |= !label_list_has(&row.revoked, text) && label_list_add(own, text, a);
    }
    return changed ? label_row_put(s->store, &row, NULL, err) : 0;
}

int label_grants_adopt(struct server_state *s, struct err *err)
{
    const struct registry_workload *w;
    struct arena a;
    bool is_done;
    int rc = label_rows_are_adopted(s->store, &is_done, err);

    if (rc || is_done)
        return rc;
    for (size_t i = 0; rc == 0 && (w = registry_workload_each(s->registry, &i));) {
        arena_init(&a);
        rc = adopt_workload(s, w, &a, err);
        arena_done(&a);
    }
    return rc ? rc : label_rows_mark_adopted(s->store, err);
}

/* ---- commands ---- */

bool label_grants_are_named(struct str list)
{
    struct str before;

    return str_cut(&list, '=', &before);
}

/* Read "[NAMESPACE/]SERVICE:KEY=VALUE". The first item sets the request's service. */
static int read_item(struct str item, struct label_request *r, struct str *label, struct err *err)
{
    struct str ns = STR("default"), name = STR_NONE, key = STR_NONE, value = item, head;
    bool is_whole = str_cut(&value, ':', &name);

    *label = value;
    is_whole = is_whole && str_cut(&value, '=', &key);
    if (is_whole && str_cut(&name, '/', &head))
        ns = head;
    if (!is_whole || !identity_label_ok(ns) || !identity_label_ok(name))
        return err_set(err, ERR_INVALID,
                       "\"%.*s\" is not the label of a service: write SERVICE:KEY=VALUE, and name "
                       "services in a command of their own",
                       STR_ARG(item));
    if (r->service.n && (!str_eq(ns, r->ns) || !str_eq(name, r->service)))
        return err_set(err, ERR_INVALID, "name the labels of one service at a time");
    r->ns = ns;
    r->service = name;
    return common_check_label_key(key, err) || common_check_label_value(value, err) ? -1 : 0;
}

static int edit_row(struct label_row *row, struct str label, bool is_revocation, struct arena *a,
                    struct err *err)
{
    if (!is_revocation) {
        label_row_grant(row, LABEL_OF_SERVICE, label, a);
        label_row_grant(row, LABEL_OF_GATEWAY, label, a);
    } else if (!label_row_revoke(row, label, a)) {
        return err_set(err, ERR_MISSING, "service %.*s/%.*s has no grant for the label %.*s",
                       STR_ARG(row->ns), STR_ARG(row->service), STR_ARG(label));
    }
    return 0;
}

static int change_row(struct server_state *s, const struct registry_host *h,
                      struct label_request *r, struct arena *a, struct label_row *row,
                      struct err *err)
{
    struct str rest = r->list, item, label;

    for (bool is_first = true; str_next(&rest, ',', &item); is_first = false) {
        if (read_item(str_trim(item), r, &label, err))
            return -1;
        if (is_first && (may_offer(s, h, r->ns, r->service, err) ||
                         label_row_get(s->store, r->ns, r->service, a, row, err)))
            return -1;
        if (edit_row(row, label, r->is_revocation, a, err))
            return -1;
    }
    return 0;
}

int label_grants_change(struct server_state *s, const struct registry_host *h,
                        struct label_request *r, const struct ledger_audit *audit, struct err *err)
{
    struct label_row row = {0};
    struct arena a;
    int rc;

    arena_init(&a);
    rc = change_row(s, h, r, &a, &row, err);
    if (rc == 0)
        rc = label_row_put(s->store, &row, audit, err);
    arena_done(&a);
    return rc;
}

/* ---- tokens ---- */

static int add_token_labels(struct label_row *row, struct str list, struct arena *a,
                            struct err *err)
{
    struct str item;

    while (str_next(&list, ',', &item)) {
        struct str label = str_trim(item), value = label, key;

        if (!str_cut(&value, '=', &key))
            return err_set(err, ERR_INVALID, "\"%.*s\" is not a label: write KEY=VALUE",
                           STR_ARG(item));
        if (common_check_label_key(key, err) || common_check_label_value(value, err))
            return -1;
        label_row_grant(row, LABEL_OF_TOKEN, label, a);
        if (label_row_check(row, err))
            return -1;
    }
    return 0;
}

static int grant_missing(struct server_state *s, const struct registry_grant *to, struct str list,
                         struct ledger_audit audit, struct arena *a, struct err *err)
{
    struct str missing = STR(""), label;
    struct label_row row;

    if (label_row_get(s->store, to->ns, to->service, a, &row, err))
        return -1;
    while (str_next(&list, ',', &label)) {
        if (!label_list_has(&row.roles[LABEL_OF_TOKEN], label) &&
            !label_list_has(&row.revoked, label))
            missing = arena_printf(a, "%.*s%s%.*s", STR_ARG(missing), missing.n ? "," : "",
                                   STR_ARG(label));
    }
    if (missing.n == 0)
        return 0;
    audit.action = STR("host.grant");
    audit.object = arena_printf(a, "service %.*s/%.*s", STR_ARG(to->ns), STR_ARG(to->service));
    audit.message = missing;
    return add_token_labels(&row, missing, a, err) ? -1
                                                   : label_row_put(s->store, &row, &audit, err);
}

int label_grants_of_rule(struct server_state *s, const struct ledger_token *t, struct str list,
                         const struct ledger_audit *audit, struct err *err)
{
    struct arena a;
    int rc = 0;

    arena_init(&a);
    for (size_t i = 0; rc == 0 && list.n > 0 && i < t->grant_count; i++)
        rc = grant_missing(s, &t->grants[i], list, *audit, &a, err);
    arena_done(&a);
    return rc;
}

int label_grants_of_token(struct server_state *s, const struct ledger_token *t, struct str list,
                          const struct ledger_audit *audit, struct err *err)
{
    struct arena a;
    int rc = 0;

    if (list.n == 0)
        return 0;
    if (t->grant_count == 0)
        return err_set(err, ERR_INVALID, "labels are granted to services: name these as well");
    for (size_t i = 0; i < t->grant_count; i++) {
        if (str_eq(t->grants[i].service, STR("*")))
            return err_set(err, ERR_INVALID, "labels are granted to services, not to a namespace");
    }
    arena_init(&a);
    for (size_t i = 0; rc == 0 && i < t->grant_count; i++) {
        struct ledger_audit one = audit ? *audit : (struct ledger_audit){0};
        struct label_row row;

        if (label_row_get(s->store, t->grants[i].ns, t->grants[i].service, &a, &row, err) ||
            add_token_labels(&row, list, &a, err))
            rc = -1;
        one.action = STR("host.grant");
        one.object = arena_printf(&a, "service %.*s/%.*s", STR_ARG(row.ns), STR_ARG(row.service));
        one.message = arena_printf(&a, "%.*s, with token %.*s", STR_ARG(list), STR_ARG(t->id));
        if (rc == 0 && audit)
            rc = label_row_put(s->store, &row, &one, err);
    }
    arena_done(&a);
    return rc;
}

/* ---- status ---- */

static struct str print_grant(const struct local_service *svc, struct str label, struct arena *a)
{
    return arena_printf(a, "%.*s/%.*s:%.*s", STR_ARG(svc->ns), STR_ARG(svc->name), STR_ARG(label));
}

static void find_grants(const struct server_state *s, const struct registry_host *h,
                        const struct local_service *svc, struct arena *a, struct label_list *out)
{
    struct label_row row = {0};
    const struct label_list *own = list_for(&row, svc), *carried = &row.roles[LABEL_OF_TOKEN];
    const struct label_list *local = &row.roles[LABEL_OF_NAMESPACE];
    struct err ignored;

    if (label_row_get(s->store, svc->ns, svc->name, a, &row, &ignored))
        return;
    for (size_t i = 0; i < own->count; i++)
        (void)label_list_add(out, print_grant(svc, own->items[i], a), a);
    for (size_t i = 0; i < local->count && !svc->is_gateway; i++) {
        if (!label_list_has(own, local->items[i]))
            (void)label_list_add(out,
                                 arena_printf(a, "%.*s (in its namespace)",
                                              STR_ARG(print_grant(svc, local->items[i], a))),
                                 a);
    }
    for (size_t i = 0; i < carried->count && is_granted_by_name(h, svc->ns, svc->name); i++)
        (void)label_list_add(out, print_grant(svc, carried->items[i], a), a);
}

static void find_withheld(const struct server_state *s, const struct registry_host *h,
                          const struct local_service *svc, struct arena *a, struct label_list *out)
{
    struct withheld x = withheld_from(publish_catalog(s->publish), publish_views(s->publish), svc,
                                      svc->is_gateway && has_whole_namespace(h, svc->ns), a);
    struct str text;

    if (!x.document)
        return;
    text = arena_printf(a,
                        "%s %.*s/%.*s selects %.*s/%.*s by a label that was not granted, and gives "
                        "it no ports, secrets or calls; on the server: weft host grant %.*s",
                        x.document->meta.kind->name, STR_ARG(x.document->meta.ns),
                        STR_ARG(x.document->meta.name), STR_ARG(svc->ns), STR_ARG(svc->name),
                        STR_ARG(h->name));
    text = derivation_reword(publish_derivation(s->publish), text, a);
    for (size_t i = 0; i < x.labels.count; i++) {
        struct str grant = print_grant(svc, text_of(&x.labels.items[i], a), a);

        text = arena_printf(a, "%.*s %.*s", STR_ARG(text), STR_ARG(grant));
    }
    (void)label_list_add(out, text, a);
}

struct label_list label_grants_refusals(const struct server_state *s, const struct registry_host *h,
                                        struct arena *a)
{
    struct label_list refusals = {0};
    size_t count;
    const struct registry_workload *list = registry_workloads_of(s->registry, h->id, &count);

    for (size_t i = 0; i < count; i++) {
        struct local_service svc = service_of(&list[i], a);

        label_grants_mark(s, h, &svc, a);
        find_withheld(s, h, &svc, a, &refusals);
    }
    return refusals;
}

void label_grants_write(const struct server_state *s, const struct registry_host *h,
                        struct json_writer *w)
{
    struct label_list grants = {0}, refusals;
    size_t count;
    const struct registry_workload *list = registry_workloads_of(s->registry, h->id, &count);
    struct arena a;

    arena_init(&a);
    for (size_t i = 0; i < count; i++) {
        struct local_service svc = service_of(&list[i], &a);

        find_grants(s, h, &svc, &a, &grants);
    }
    refusals = label_grants_refusals(s, h, &a);
    json_strs(w, "labelGrants", grants.items, grants.count);
    json_strs(w, "refusedLabels", refusals.items, refusals.count);
    arena_done(&a);
}
