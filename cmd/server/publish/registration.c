#include "cmd/server/publish/registration.h"

#include "cmd/server/publish/label_grants.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/catalog/role_holder.h"
#include "mesh/catalog/selectors.h"
#include "mesh/catalog/sync.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/log.h"
#include "mesh/schema/instance_state.h"
#include "mesh/schema/role.h"
#include "mesh/snapshot/snapshot.h"
#include "store/records/registry.h"

#define TEXT_BYTES_MAX 1000 /* of a name in a refusal */

void registration_init(struct registration *o)
{
    *o = (struct registration){0};
    arena_init(&o->arena);
}

void registration_done(struct registration *o)
{
    arena_done(&o->arena);
    registration_init(o);
}

static void refuse(struct registration *o, struct str ns, struct str service, const char *detail)
{
    o->refusals[o->refusal_count++] =
        (struct refusal){arena_str(&o->arena, str_sub(ns, 0, TEXT_BYTES_MAX)),
                         arena_str(&o->arena, str_sub(service, 0, TEXT_BYTES_MAX)),
                         arena_str(&o->arena, str_from(detail))};
}

/* Limit (Hosts): Comparisons of a host's refused services with documents.
 * If exceeded: They count as guarded, so their ports close. */
#define GUARD_COMPARISONS_MAX 200000u

static bool would_be_guarded(struct server_state *s, const struct registration *o,
                             const struct local_service *svc)
{
    size_t count;
    struct object *const *all = publish_objects(s->publish, &count);
    bool is = o->refusal_count * count > GUARD_COMPARISONS_MAX ||
              catalog_mtls_mode(all, count, str_from(s->settings.root_namespace), svc->ns,
                                &svc->labels, svc->port) == MTLS_STRICT;

    for (size_t i = 0; i < count && !is; i++)
        is = selectors_may_guard(publish_catalog(s->publish), all[i], svc);
    return is;
}

static void refuse_service(struct server_state *s, struct registration *o,
                           const struct local_service *svc, const char *detail)
{
    refuse(o, svc->ns, svc->name, detail);
    o->refuses_guarded = o->refuses_guarded || (!svc->is_gateway && would_be_guarded(s, o, svc));
}

/* Where the service listens itself, else the host's address. */
static struct str workload_address(const struct local_service *s, struct arena *a, struct str host)
{
    char text[ADDR_TEXT_MAX];

    return s->listen.family ? arena_str(a, str_from(addr_format_ip(&s->listen, text)))
                            : arena_str(a, host);
}

static void workload_of(const struct local_service *s, struct arena *a, struct str address,
                        struct registry_workload *out)
{
    struct registry_port *port = ARENA_NEW(a, struct registry_port);
    struct registry_label *labels = ARENA_ARRAY(a, s->labels.count + 1, struct registry_label);
    char text[ADDR_TEXT_MAX];

    *port = (struct registry_port){s->protocol, s->protocol, s->port, s->service_port};
    for (size_t i = 0; i < s->labels.count; i++)
        labels[i] = (struct registry_label){s->labels.items[i].key, s->labels.items[i].value};
    *out = (struct registry_workload){.ns = s->ns,
                                      .service = s->name,
                                      .instance = s->instance,
                                      .account = s->account,
                                      .ports = port,
                                      .port_count = s->is_gateway ? 0 : 1,
                                      .labels = labels,
                                      .label_count = s->labels.count,
                                      .version = labels_get(&s->labels, STR("version")),
                                      .locality = s->locality,
                                      .weight = s->weight,
                                      .withdrawn = s->withdrawn,
                                      .consul = s->consul,
                                      .is_on_loopback = catalog_is_on_loopback(s),
                                      .keeps_private = s->keeps_private,
                                      .is_deploying = s->is_deploying,
                                      .is_refusing = s->is_refusing,
                                      .is_member = s->is_member};
    if (!address.n)
        return;
    out->addresses = ARENA_ARRAY(a, s->other_address_count + 1, struct str);
    out->addresses[out->address_count++] = address;
    for (size_t i = 0; i < s->other_address_count; i++) {
        struct str other = arena_str(a, str_from(addr_format_ip(&s->other_addresses[i], text)));

        if (!str_eq(other, address))
            out->addresses[out->address_count++] = other;
    }
}

static uint64_t find_term(const struct server_state *s, struct str host_id,
                          const struct local_service *svc, const struct node *registration)
{
    size_t count;
    const struct registry_workload *const *all =
        registry_offers(s->registry, svc->ns, svc->name, &count);
    struct role_claim claim = {0};

    sync_read_promotion(registration, &claim.promotion);
    for (size_t i = 0; i < count; i++) {
        const struct registry_workload *w = all[i];

        if (str_eq(w->host, host_id) && str_eq(w->instance, svc->instance)) {
            claim.term = w->role_term;
        } else {
            claim.highest_term = MAX(claim.highest_term, w->role_term);
            claim.has_rival |=
                w->withdrawn.n == 0 && presence_of(s->presences, w->host) == PRESENCE_IN_USE;
        }
    }
    if (instance_state_of(svc->withdrawn) == INSTANCE_STANDBY)
        return 0;
    return svc->withdrawn.n ? claim.term : role_holder_term(&claim);
}

/* Check each service for its form and against the host's grants. */
static void read_services(struct server_state *s, const struct registry_host *h,
                          const struct node *list, struct registration *o,
                          struct registry_workload *rows)
{
    struct arena *a = &o->arena;
    size_t consul_bytes = 0;
    struct err err;

    for (const struct node *one = list ? list->first : NULL; one; one = one->next) {
        struct local_service *svc = &o->services[o->service_count];
        struct str ns = node_text(one, "namespace"), name = node_text(one, "name");

        if (o->service_count == LIMIT_SERVICES_PER_HOST) {
            refuse(o, ns, name, "too many services on this host");
            break;
        }
        if (sync_read_registration(one, a, svc, &err)) {
            refuse(o, ns, name, err.text);
            continue;
        }
        if (registry_may(s->registry, h->id, svc->ns, svc->name, svc->account, &err)) {
            refuse_service(s, o, svc, err.text);
            continue;
        }
        if (consul_bytes + svc->consul.n > LIMIT_CONSUL_HOST_BYTES) {
            refuse(o, ns, name, "the tags and meta keys of this host's services are too long");
            continue;
        }
        consul_bytes += svc->consul.n;
        svc->fqdn = model_fqdn(a, svc->name, svc->ns, str_from(s->settings.domain));
        svc->key = model_service_key(a, svc->ns, svc->fqdn);
        workload_of(svc, a, workload_address(svc, a, h->address), &rows[o->service_count]);
        rows[o->service_count].has_own_tls = node_is_true(one, "ownTls");
        if (role_is_exclusive(&svc->labels))
            rows[o->service_count].role_term = find_term(s, h->id, svc, one);
        o->service_count++;
    }
}

static void leave_out(struct registration *o, struct registry_workload *rows, size_t which)
{
    o->service_count--;
    for (size_t i = which; i < o->service_count; i++) {
        o->services[i] = o->services[i + 1];
        rows[i] = rows[i + 1];
    }
}

/* Record the labels that the accepted services may take, and mark those that stay without a grant.
 */
static int check_labels(struct server_state *s, const struct registry_host *h,
                        struct registration *o, bool is_trial, bool *has_claims, struct err *err)
{
    for (size_t i = 0; i < o->service_count; i++) {
        if (label_grants_claim(s, h, &o->services[i], is_trial, has_claims, err))
            return -1;
    }
    for (size_t i = 0; i < o->service_count; i++)
        label_grants_mark(s, h, &o->services[i], &o->arena);
    return 0;
}

/* Returns the rows of the accepted services, or NULL after a failure. */
static struct registry_workload *select_services(struct server_state *s,
                                                 const struct registry_host *h,
                                                 const struct node *registration,
                                                 struct registration *out, struct err *err)
{
    size_t room = registration ? registration->count : 0, which = 0;
    struct registry_workload *rows = ARENA_ARRAY(&out->arena, room + 1, struct registry_workload);
    struct buf text;

    if (!h) {
        (void)err_set(err, ERR_MISSING, "this host is no member any more");
        return NULL;
    }
    buf_init(&text, LIMIT_SYNC_FRAME_BYTES);
    if (registration)
        json_write(registration, 0, &text);
    out->text = arena_str(&out->arena, buf_str(&text));
    buf_done(&text);
    out->services = ARENA_ARRAY(&out->arena, room + 1, struct local_service);
    out->refusals = ARENA_ARRAY(&out->arena, room + 1, struct refusal);
    read_services(s, h, registration, out, rows);
    /* The registry accepts a set only as a whole. */
    while (registry_judge(s->registry, h->id, rows, out->service_count, &which, err)) {
        if (err->code == ERR_IO || err->code == ERR_FULL || which >= out->service_count)
            return NULL;
        refuse_service(s, out, &out->services[which], err->text);
        leave_out(out, rows, which);
    }
    return rows;
}

int registration_apply(struct server_state *s, struct str host_id, const struct node *registration,
                       struct registration *out, bool *changed, struct err *err)
{
    const struct registry_host *h = registry_host(s->registry, host_id);
    const struct registry_workload *rows = select_services(s, h, registration, out, err);
    bool has_claims = false;

    if (!rows || check_labels(s, h, out, false, &has_claims, err))
        return -1;
    return registry_register(s->registry, host_id, rows, out->service_count, loop_wall_ms(s->loop),
                             NULL, changed, err);
}

int registration_judge(struct server_state *s, struct str host_id, const struct node *registration,
                       struct registration *out, enum registry_need *need, struct err *err)
{
    const struct registry_host *h = registry_host(s->registry, host_id);
    const struct registry_workload *rows = select_services(s, h, registration, out, err);
    bool has_claims = false;

    if (!rows || check_labels(s, h, out, true, &has_claims, err) ||
        registry_prepare(s->registry, host_id, rows, out->service_count, need, err))
        return -1;
    if (has_claims)
        *need = REGISTRY_NEEDS_MORE;
    return 0;
}

int registration_set_address(struct server_state *s, struct str host_id, struct str address,
                             struct err *err)
{
    const struct registry_host *h = registry_host(s->registry, host_id);

    if (!h || address.n == 0 || str_eq(address, h->address))
        return 0;
    log_info("host has another address host=%.*s was=%.*s now=%.*s", STR_ARG(h->name),
             STR_ARG(h->address), STR_ARG(address));
    return registry_host_set(s->registry, host_id, address, h->labels, h->label_count, NULL, err);
}

bool registration_same_refusals(const struct registration *a, const struct registration *b)
{
    if (a->refusal_count != b->refusal_count || a->service_count != b->service_count ||
        a->refuses_guarded != b->refuses_guarded)
        return false;
    for (size_t i = 0; i < a->service_count; i++) {
        const struct labels *x = &a->services[i].ungranted, *y = &b->services[i].ungranted;

        if (!labels_match(x, y) || !labels_match(y, x) ||
            a->services[i].namespace_only.count != b->services[i].namespace_only.count)
            return false;
    }
    for (size_t i = 0; i < a->refusal_count; i++) {
        const struct refusal *x = &a->refusals[i], *y = &b->refusals[i];

        if (!str_eq(x->ns, y->ns) || !str_eq(x->service, y->service) ||
            !str_eq(x->detail, y->detail))
            return false;
    }
    return true;
}

void registration_write_refusals(struct json_writer *w, const char *name,
                                 const struct registration *g)
{
    json_array(w, name);
    for (size_t i = 0; i < g->refusal_count; i++) {
        json_object(w, NULL);
        json_str(w, "namespace", g->refusals[i].ns);
        json_str(w, "name", g->refusals[i].service);
        json_str(w, "detail", g->refusals[i].detail);
        json_end(w);
    }
    json_end(w);
}

void registration_recheck(struct server_state *s, struct str host_id)
{
    size_t n = 0, all;
    const struct registry_workload *w = registry_workloads_of(s->registry, host_id, &all);
    struct registry_workload *rows;
    struct arena a;
    struct err err;

    arena_init(&a);
    rows = ARENA_ARRAY(&a, all + 1, struct registry_workload);
    for (size_t i = 0; i < all; i++) {
        struct err ignored;

        if (registry_may(s->registry, host_id, w[i].ns, w[i].service, w[i].account, &ignored) == 0)
            rows[n++] = w[i];
    }
    if (n < all &&
        registry_register(s->registry, host_id, rows, n, loop_wall_ms(s->loop), NULL, NULL, &err))
        log_error("a host keeps services that it may not offer any more: %s", err.text);
    arena_done(&a);
}
