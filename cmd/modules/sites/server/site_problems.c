#include "cmd/modules/sites/server/site_problems.h"

#include "cmd/modules/traffic/server/traffic.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/analysis/relations.h"
#include "mesh/analysis/sites.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/os/problems.h"
#include "pki/cert.h"
#include "store/records/revision.h"

#define RECENT_MS (24 * 3600 * 1000) /* an older change is not named as a cause */

static const struct object *find_document(const struct server_state *s, enum kind_id kind,
                                          struct str ns, struct str name)
{
    return validate_index_find(
        publish_index(s->publish),
        &(struct object_meta){.kind = kind_get(kind), .ns = ns, .name = name});
}

const struct service *site_service(const struct server_state *s, const struct object *gateway,
                                   const struct destination *d, struct arena *a)
{
    const struct catalog *all = publish_catalog(s->publish);

    return map_get(&all->services_by_fqdn,
                   arena_lower(a, model_fqdn(a, d->host, gateway->meta.ns, all->domain)));
}

struct str site_backend_name(const struct server_state *s, const struct object *gateway,
                             const struct destination *d, struct arena *a)
{
    const struct service *to = site_service(s, gateway, d, a);
    const uint32_t port =
        !d->port.number && to && to->port_count == 1 ? to->ports[0].number : d->port.number;
    size_t at;
    struct str name = str_find(d->host, STR(".svc."), &at) ? str_sub(d->host, 0, at) : d->host;

    if (to && to->workload_count > 0 && str_ends(name, STR(SITE_BACKEND_DOMAIN))) {
        const struct workload *w = to->workloads[0];
        struct addr address = w->address;
        char text[ADDR_TEXT_MAX];

        address.port = (uint16_t)port;
        if (w->socket.n)
            return arena_printf(a, "unix:%.*s", STR_ARG(w->socket));
        if (w->dns_name.n == 0)
            return arena_str(a, str_from(addr_format(&address, text)));
        name = w->dns_name;
    }
    return port ? arena_printf(a, "%.*s:%u", STR_ARG(name), port) : name;
}

bool site_awaits_check(const struct server_state *server, const struct service *s)
{
    return s && str_ends(s->fqdn, STR(SITE_BACKEND_DOMAIN)) && s->workload_count > 0 &&
           s->workloads[0]->dns_name.n == 0 && s->workloads[0]->socket.n == 0 &&
           sessions_backend_state(server, STR_NONE, s->fqdn) == BACKEND_UNKNOWN;
}

/* Do the agents say that no instance accepts connections? */
static bool is_closed(const struct server_state *server, const struct service *s, uint32_t port)
{
    char text[STR_UINT_MAX];
    bool is = false;

    if (str_ends(s->fqdn, STR(SITE_BACKEND_DOMAIN)))
        return sessions_backend_state(server, STR_NONE, s->fqdn) == BACKEND_CLOSED;
    for (size_t i = 0; i < s->workload_count; i++) {
        const struct workload *w = s->workloads[i];

        for (size_t k = 0; w->withdrawn.n == 0 && k < MIN(w->port_count, s->port_count); k++) {
            if (port && s->ports[k].number != port)
                continue;
            is = w->host_id.n && sessions_backend_state(
                                     server, w->host_id,
                                     str_of_uint(w->ports[k].target_port, text)) == BACKEND_CLOSED;
            if (!is)
                return false;
        }
    }
    return is;
}

/* Say what is wrong with a backend, or return NULL. */
static const char *judge_backend(const struct server_state *server, const struct service *s,
                                 const struct destination *d, const struct map *failed,
                                 struct arena *a)
{
    bool has_port = d->port.number == 0,
         has_instance = s && (s->is_original_dst || s->is_named || s->same_name);
    const struct history_key *last;

    if (!s)
        return "is no known service; register it, or name another with weft publish";
    for (size_t i = 0; i < s->port_count; i++)
        has_port |= s->ports[i].number == d->port.number;
    for (size_t i = 0; i < s->workload_count; i++)
        has_instance |= s->workloads[i]->withdrawn.n == 0;
    if (!has_instance)
        return "has no instance that takes calls; see weft get services";
    if (!has_port)
        return "no longer has that port; name the service again with weft publish";
    if (is_closed(server, s, d->port.number))
        return "accepts no connections; start it, or correct its address";
    last = map_get(failed, model_service_key(a, s->ns, s->name));
    if (!last)
        return NULL;
    return arena_printf(a,
                        "has failed the last request with status %.*s (%.*s); see weft failures, "
                        "and then visit the site",
                        STR_ARG(last->name.status), STR_ARG(last->name.cause))
        .p;
}

static struct str judge_routes(const struct server_state *s, const struct object *gateway,
                               const struct virtual_service *vs, const struct map *failed,
                               struct arena *a)
{
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        for (size_t k = 0; k < r->route_count; k++) {
            const struct destination *d = &r->route[k].destination;
            const char *why = judge_backend(s, site_service(s, gateway, d, a), d, failed, a);

            if (why && (r->route_count == 1 || r->route[k].weight > 0))
                return arena_printf(a, "its backend %.*s %s",
                                    STR_ARG(site_backend_name(s, gateway, d, a)), why);
        }
    }
    return STR_NONE;
}

const struct gateway_server *site_main_server(const struct gateway *g)
{
    for (size_t i = 0; i < g->servers_count; i++) {
        if (g->servers[i].tls && g->servers[i].tls->credential_name.n)
            return &g->servers[i];
    }
    return &g->servers[0];
}

struct listening site_listening(struct listening_survey *hosts, const struct object *gateway,
                                const struct registry_host *only)
{
    const struct gateway_server *server = site_main_server(gateway->spec);
    const struct listening_port port = {.gateway = gateway,
                                        .number = server->port.number,
                                        .bind = server->bind,
                                        .revision = gateway->meta.revision};
    struct listening l = listening_judge(hosts, &port, only);

    if (l.state == LISTENING_NO_HOST)
        l.why = STR("no gateway serves it; publish it again with --gateway");
    if (l.state == LISTENING_PENDING)
        l.why = STR_NONE;
    return l;
}

/* Is the site's own certificate for none of its hosts? An order by ACME reports for itself. */
static bool has_wrong_certificate(const struct server_state *s, const struct object *gateway)
{
    const struct gateway_server *server = site_main_server(gateway->spec);
    const struct object *o = server->tls ? find_document(s, KIND_CREDENTIAL, gateway->meta.ns,
                                                         server->tls->credential_name)
                                         : NULL;
    const struct credential *c = o ? o->spec : NULL;
    struct err ignored; /* it was checked when it was stored */
    struct cert_chain *chain = c && !c->acme ? cert_parse_chain(c->certificate, &ignored) : NULL;
    bool is_wrong = chain != NULL;

    for (size_t i = 0; is_wrong && i < server->hosts_count; i++)
        is_wrong = !cert_is_for_host(chain, server->hosts[i]);
    cert_free(chain);
    return is_wrong;
}

struct str site_failure(struct server_state *s, struct listening_survey *hosts,
                        const struct object *gateway, const struct map *failed, struct arena *a)
{
    const struct object *routes =
        find_document(s, KIND_VIRTUAL_SERVICE, gateway->meta.ns, gateway->meta.name);
    const struct listening l = site_listening(hosts, gateway, NULL);
    /* A host that is cut off from the servers goes on with what it has. */
    const bool is_unsure = l.state == LISTENING_AWAY || l.state == LISTENING_BEHIND;
    struct str why = l.why;

    if (why.n == 0 && has_wrong_certificate(s, gateway))
        why = STR("its certificate is for other names; replace it with weft credential create");
    if (why.n == 0)
        why = routes ? judge_routes(s, gateway, routes->spec, failed, a)
                     : STR("its VirtualService is missing; repeat weft publish with --to");
    if (why.n == 0)
        return why;
    return arena_printf(a, "the site %.*s %s not answer: %.*s",
                        STR_ARG(labels_get(&gateway->meta.labels, STR(SITE_LABEL))),
                        is_unsure ? "may" : "does", STR_ARG(why));
}

int64_t site_revision(const struct server_state *s, const struct object *gateway, struct arena *a)
{
    struct related r = {.arena = a};
    uint64_t latest = 0;

    related_add_site(&r, publish_index(s->publish),
                     labels_get(&gateway->meta.labels, STR(SITE_LABEL)));
    for (size_t i = 0; i < r.list.count; i++)
        latest = MAX(latest, r.list.items[i]->meta.revision);
    return (int64_t)latest;
}

/* Name the last change of a site that is down, which may not have been undone because the server
 * has stopped. `last` keeps the entry for the next site, since one revision may have many. */
static const char *name_way_back(const struct server_state *s, const struct object *gateway,
                                 struct revision_entry *last, struct arena *a)
{
    const int64_t revision = site_revision(s, gateway, a);
    struct err ignored; /* it is no longer kept */

    if (last->revision != revision && revision_find(s->revisions, revision, a, last, &ignored))
        *last = (struct revision_entry){.revision = revision};
    if (last->changed + last->deleted == 0 || loop_wall_ms(s->loop) - last->at_ms > RECENT_MS)
        return "";
    return arena_printf(a,
                        "; if its change in revision %lld is the cause, take it back: weft "
                        "revert %lld",
                        (long long)revision, (long long)revision)
        .p;
}

void site_problems(const struct api *api, const struct map *elsewhere, struct problems *p)
{
    const struct validate_scope scope = registered_scope(api->server);
    size_t count;
    struct object *const *all = publish_objects(api->server->publish, &count);
    struct world *survey = site_survey_new(publish_index(api->server->publish), &scope);
    struct revision_entry last = {0};
    struct listening_survey *hosts;
    struct map failed = {0};
    struct arena a;

    arena_init(&a);
    hosts = listening_survey_new(api, elsewhere, &a);
    traffic_list_unanswered(traffic_of(api->server), &failed);
    for (size_t i = 0; i < count; i++) {
        struct str failure;

        if (!site_is_gateway(all[i]))
            continue;
        failure = site_failure(api->server, hosts, all[i], &failed, &a);
        if (failure.n)
            problems_add(p, PROBLEM_SITE_DOWN, "%.*s%s", STR_ARG(failure),
                         name_way_back(api->server, all[i], &last, &a));
        for (const struct site_gap *gap = site_gaps(survey, all[i]); gap; gap = gap->next) {
            if (gap->kind == GAP_OPEN)
                problems_add(p, PROBLEM_SITE_OPEN, "%.*s", STR_ARG(gap->text));
        }
    }
    site_survey_free(survey);
    map_done(&failed);
    arena_done(&a);
}
