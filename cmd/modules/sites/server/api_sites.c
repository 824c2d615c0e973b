/* The sites of `weft publish`, and the certificates of Credentials.
 *
 * A site is a Gateway with SITE_LABEL, and the documents that are named after it. An operation
 * writes them (cmd/modules/sites/plan/plan.h); this file only reads them. */
#include "cmd/modules/sites/server/api_sites.h"

#include "cmd/modules/acme/server/acme.h"
#include "cmd/modules/acme/server/acme_challenge.h"
#include "cmd/modules/acme/server/acme_settings.h"
#include "cmd/modules/sites/server/site_problems.h"
#include "cmd/modules/traffic/server/traffic.h"
#include "cmd/server/api/call/api_select.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "mesh/analysis/relations.h"
#include "mesh/analysis/sites.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/catalog.h"
#include "mesh/document/settings.h"
#include "mesh/expr/match.h"
#include "mesh/format/json.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/kinds.h"
#include "mesh/kinds/mesh_config.h"
#include "mesh/kinds/site.h"
#include "mesh/kinds/virtual_service.h"
#include "mesh/schema/level.h"
#include "mesh/snapshot/snapshot.h"
#include "pki/cert.h"
#include "store/records/registry.h"

static const struct object *find_document(struct api_call *c, enum kind_id kind, struct str ns,
                                          struct str name)
{
    return validate_index_find(
        publish_index(c->server->publish),
        &(struct object_meta){.kind = kind_get(kind), .ns = ns, .name = name});
}

/* ---- certificates ---- */

/* Write what the certificate says. `hosts` are those that it should be valid for. Returns
 * whether it is. */
static bool write_chain(struct json_writer *w, const struct cert_chain *chain,
                        const struct str *hosts, size_t host_count)
{
    struct str rest, name;
    bool covers_all = true;
    struct buf text;

    buf_init(&text, CERT_BYTES_MAX);
    cert_format_dns_names(chain, &text);
    json_array(w, "names");
    for (rest = buf_str(&text); str_next(&rest, ',', &name);)
        json_str(w, NULL, name);
    json_end(w);
    if (hosts) {
        json_array(w, "lacks");
        for (size_t i = 0; i < host_count; i++) {
            if (acme_hosts_cover(buf_str(&text), hosts[i]))
                continue;
            json_str(w, NULL, hosts[i]);
            covers_all = false;
        }
        json_end(w);
    }
    buf_clear(&text);
    cert_format_issuer(chain, &text);
    json_str(w, "issuer", buf_str(&text));
    buf_done(&text);
    return covers_all;
}

static const char *state_of(const struct acme_status *status, int64_t left_ms, bool covers_all)
{
    if (left_ms <= 0)
        return "expired";
    if (!covers_all)
        return "incomplete";
    return status->is_former ? "former" : "valid";
}

/* Write the member "certificate" for a Credential, which may be NULL. */
static void write_certificate(struct api_call *c, const struct object *credential,
                              const struct str *hosts, size_t host_count)
{
    const struct credential *spec = credential ? credential->spec : &(struct credential){0};
    const struct acme_status status = spec->acme
                                          ? acme_status(acme_of_server(c->server), credential)
                                          : (struct acme_status){.chain = spec->certificate};
    struct json_writer *w = &c->writer;
    struct cert_info info;
    struct err ignored; /* it was checked when it was stored */
    struct cert_chain *chain = status.chain.n ? cert_parse_chain(status.chain, &ignored) : NULL;

    json_object(w, "certificate");
    if (chain && cert_describe(chain, 0, &info, &ignored) == 0) {
        const int64_t left_ms = info.not_after_ms - loop_wall_ms(c->server->loop);
        const bool covers_all = write_chain(w, chain, hosts, host_count);

        json_cstr(w, "state", state_of(&status, left_ms, covers_all));
        json_time(w, "notAfter", info.not_after_ms);
    } else {
        json_cstr(w, "state", "missing");
    }
    json_flag(w, "acme", spec->acme != NULL);
    json_flag(w, "ordering", status.is_ordering);
    json_str_if(w, "problem", status.problem);
    if (status.next_ms)
        json_time(w, "nextOrder", status.next_ms);
    json_end(w);
    cert_free(chain);
}

const char *const api_credential_status_query[] = {"namespace", "name", NULL};

void api_list_credential_status(struct api_call *c)
{
    struct json_writer *w = api_begin_list(c);
    const struct object_list found = api_find_named(c, kind_get(KIND_CREDENTIAL), &c->arena);
    struct object *const *all = found.items;

    for (size_t i = 0; i < found.count; i++) {
        const struct credential *spec = all[i]->spec;

        if (!(spec->acme || spec->certificate.n) ||
            !read_access_allows(&c->caller, all[i]->meta.ns))
            continue;
        json_object(w, NULL);
        json_str(w, "namespace", all[i]->meta.ns);
        json_str(w, "name", all[i]->meta.name);
        write_certificate(c, all[i], NULL, 0);
        json_end(w);
    }
    api_end(c, 200);
}

const char *const api_order_query[] = {"renew", NULL};

void api_order_certificate(struct api_call *c)
{
    const struct object *o = find_document(c, KIND_CREDENTIAL, c->params[0], c->params[1]);

    if (!o || !((const struct credential *)o->spec)->acme) {
        reply_problem(c->r, 404, "Not Found", "there is no such Credential with acme");
        return;
    }
    if (api_switch(c, "renew"))
        acme_make_due(acme_of_server(c->server), o);
    acme_order_now(acme_of_server(c->server), o);
    (void)api_begin(c);
    write_certificate(c, o, NULL, 0);
    api_end(c, 200);
}

/* ---- gateways ---- */

/* A gateway on one host. */
struct gateway_instance {
    struct str ns, name;
    struct labels labels;
    const struct registry_host *host;
};

struct gateway_list {
    struct gateway_instance *items;
    size_t count;
    struct listening_survey *hosts;
};

/* A program that only makes calls is registered like a gateway, and is left out. */
static struct gateway_list list_gateways(struct api_call *c)
{
    const struct registry *r = c->server->registry;
    const struct registry_workload *w;
    struct gateway_list list = {
        .hosts = listening_survey_new(c->api, peer_query_hosts(c->peer_query), &c->arena)};
    size_t room = 1;

    for (size_t i = 0; (w = registry_workload_each(r, &i));)
        room += w->port_count == 0;
    list.items = ARENA_ARRAY(&c->arena, room, struct gateway_instance);
    for (size_t i = 0; (w = registry_workload_each(r, &i));) {
        struct gateway_instance one = {w->ns, w->service, .host = registry_host(r, w->host)};

        if (w->port_count > 0 || w->consul.n || !one.host || one.host->state != REGISTRY_ACTIVE)
            continue;
        one.labels.items = ARENA_ARRAY(&c->arena, w->label_count + 1, struct label);
        for (size_t k = 0; k < w->label_count; k++)
            one.labels.items[one.labels.count++] =
                (struct label){w->labels[k].name, w->labels[k].value};
        if (labels_get(&one.labels, STR(CALLERS_LABEL)).n == 0)
            list.items[list.count++] = one;
    }
    return list;
}

static void write_labels(struct json_writer *w, const char *member, const struct labels *labels)
{
    json_object(w, member);
    for (size_t i = 0; i < labels->count; i++) {
        json_key(w, labels->items[i].key);
        json_str(w, NULL, labels->items[i].value);
    }
    json_end(w);
}

/* Write the member "gateways": those that a Gateway selects, or with NULL all and their labels. */
static void write_gateways(struct json_writer *w, const struct gateway_list *list,
                           const struct object *selecting)
{
    json_array(w, "gateways");
    for (const struct gateway_instance *g = list->items; g < list->items + list->count; g++) {
        if (selecting &&
            (!gateway_reaches(selecting, g->ns) ||
             !labels_match(&g->labels, &((const struct gateway *)selecting->spec)->selector)))
            continue;
        json_object(w, NULL);
        json_str(w, "namespace", g->ns);
        json_str(w, "name", g->name);
        json_str(w, "host", g->host->name);
        json_str(w, "address", g->host->address);
        if (selecting)
            json_str_if(w, "problem", site_listening(list->hosts, selecting, g->host).why);
        else
            write_labels(w, "labels", &g->labels);
        json_end(w);
    }
    json_end(w);
}

/* ---- sites ---- */

/* Return the destination of the last rule that has one, which takes what the others leave. */
static const struct destination *find_destination(const struct object *routes)
{
    const struct virtual_service *vs = routes ? routes->spec : NULL;

    for (size_t i = vs ? vs->http_count : 0; i > 0; i--) {
        if (vs->http[i - 1].route_count > 0)
            return &vs->http[i - 1].route[0].destination;
    }
    return NULL;
}

/* Write what a request must avoid or name to reach each backend. */
static void write_matches(struct json_writer *w, const struct virtual_service *vs)
{
    json_array(w, "paths");
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        if (r->route_count && r->match_count == 2 && r->match[1].uri.kind == MATCH_PREFIX)
            json_str(w, NULL, r->match[1].uri.text);
    }
    json_end(w);
    json_array(w, "redirectedHosts");
    for (size_t i = 0; i < vs->http_count; i++) {
        const struct http_rule *r = &vs->http[i];

        if (r->redirect && r->match_count && r->match[0].authority.kind == MATCH_EXACT)
            json_str(w, NULL, r->match[0].authority.text);
    }
    json_end(w);
}

static void write_restrictions(struct api_call *c, const struct object *gateway)
{
    json_array(&c->writer, "restrictions");
    for (enum site_restriction i = 0; i < SITE_RESTRICTIONS; i++) {
        if (find_document(c, KIND_AUTHORIZATION_POLICY, gateway->meta.ns,
                          site_policy_name(&c->arena, gateway->meta.name, i)))
            json_cstr(&c->writer, NULL, site_restriction_names[i]);
    }
    json_end(&c->writer);
}

static void write_routes(struct api_call *c, const struct object *gateway)
{
    const struct object *routes =
        find_document(c, KIND_VIRTUAL_SERVICE, gateway->meta.ns, gateway->meta.name);
    const struct destination *d = find_destination(routes);
    const struct virtual_service *vs = routes ? routes->spec : NULL;
    const struct http_redirect *redirect;
    bool is_checking = false;

    if (!vs || vs->http_count == 0)
        return;
    redirect = vs->http[vs->http_count - 1].redirect;
    if (d)
        json_str(&c->writer, "destination", site_backend_name(c->server, gateway, d, &c->arena));
    else if (redirect)
        json_strf(&c->writer, "destination", "redirect to %.*s%.*s", STR_ARG(redirect->authority),
                  STR_ARG(redirect->uri));
    for (size_t i = 0; i < vs->http_count; i++)
        is_checking |= vs->http[i].route_count &&
                       site_awaits_check(c->server, site_service(c->server, gateway,
                                                                 &vs->http[i].route[0].destination,
                                                                 &c->arena));
    json_flag(&c->writer, "checking", is_checking);
    write_matches(&c->writer, vs);
}

static void write_bypass(struct json_writer *w, const char *member, const struct open_backend *b)
{
    const struct str app = labels_get(&b->selector, STR("app"));

    json_object(w, member);
    json_str(w, "host", b->host);
    json_uint(w, "port", b->port);
    json_str(w, "service", app.n ? app : b->service);
    json_str(w, "namespace", b->ns);
    json_bool(w, "loopbackOnly", b->is_on_loopback);
    json_end(w);
}

static void write_gaps(struct json_writer *w, const struct site_gap *gaps)
{
    const struct open_backend *first = NULL;

    json_array(w, "gaps");
    for (const struct site_gap *gap = gaps; gap; gap = gap->next)
        json_str(w, NULL, gap->text);
    json_end(w);
    json_array(w, "bypasses");
    for (const struct site_gap *gap = gaps; gap; gap = gap->next) {
        if (gap->backend)
            write_bypass(w, NULL, gap->backend);
        first = first ? first : gap->backend;
    }
    json_end(w);
    if (first)
        write_bypass(w, "bypass", first);
}

/* Write what a restricted site would have to close at the backend NAMESPACE/HOST[:PORT]. */
static void write_backend(struct json_writer *w, struct world *survey, struct str text)
{
    struct backend_query q = {.needs_policy = true};

    (void)str_cut(&text, '/', &q.ns); /* a full name needs none */
    if (str_cut(&text, ':', &q.host))
        q.port = (uint32_t)str_uint_or_zero(text, UINT16_MAX);
    else
        q.host = text;
    json_object(w, "backend");
    json_bool(w, "outside", gateway_backends_is_outside(survey, &q));
    json_array(w, "hosts");
    for (const struct open_host *h = gateway_backends_list_hosts(survey, &q); h; h = h->next)
        json_str(w, NULL, h->name);
    json_end(w);
    json_array(w, "open");
    for (const struct open_backend *b = gateway_backends_find_open(survey, &q); b; b = b->next) {
        json_object(w, NULL);
        json_str(w, "namespace", b->ns);
        json_str(w, "service", b->service);
        write_labels(w, "selector", &b->selector);
        json_array(w, "hosts");
        for (const struct open_host *h = b->hosts; h && h->name.n; h = h->next)
            json_str(w, NULL, h->name);
        json_end(w);
        json_end(w);
    }
    json_end(w);
    json_end(w);
}

static void write_site(struct api_call *c, const struct object *o, const struct gateway_list *list,
                       const struct map *failed, struct world *survey)
{
    const struct gateway_server *server = site_main_server(o->spec);
    const struct str credential = server->tls ? server->tls->credential_name : STR_NONE;
    struct json_writer *w = &c->writer;

    json_object(w, NULL);
    json_str(w, "site", labels_get(&o->meta.labels, STR(SITE_LABEL)));
    json_str(w, "namespace", o->meta.ns);
    json_str(w, "name", o->meta.name);
    json_int(w, "revision", site_revision(c->server, o, &c->arena));
    json_strs(w, "hosts", server->hosts, server->hosts_count);
    write_restrictions(c, o);
    write_routes(c, o);
    write_gaps(w, site_gaps(survey, o));
    json_flag(w, "down",
              site_failure(c->server, list->hosts, o, &(struct map){0}, &c->arena).n > 0);
    json_str_if(w, "problem", site_failure(c->server, list->hosts, o, failed, &c->arena));
    write_gateways(w, list, o);
    json_str(w, "credential", credential);
    write_certificate(c, find_document(c, KIND_CREDENTIAL, o->meta.ns, credential), server->hosts,
                      server->hosts_count);
    json_end(w);
}

/* Write what the MeshConfig and server.ini offer to a site. */
static void write_mesh(struct api_call *c)
{
    const struct object *o = find_document(
        c, KIND_MESH_CONFIG, str_from(c->server->settings.root_namespace), STR(MESH_CONFIG_NAME));
    const struct mesh_config *m = o ? o->spec : &(struct mesh_config){0};
    struct json_writer *w = &c->writer;

    json_array(w, "providers");
    for (size_t i = 0; i < m->providers_count; i++) {
        if (m->providers[i].authz_http || m->providers[i].authz_grpc)
            json_str(w, NULL, m->providers[i].name);
    }
    json_end(w);
    json_flag(w, "trustsProxies", mesh_config_trusts_proxies(m));
    json_flag(w, "writesServerHeader",
              !(m->proxy && m->proxy->headers && m->proxy->headers->server &&
                m->proxy->headers->server->is_disabled));
    level_write_site_flags(w);
    json_array(w, "dnsZones");
    for (const struct settings_section *s = c->server->settings.sections; s; s = s->next) {
        if (s->type->schema == &acme_zone_schema)
            json_str(w, NULL, ((const struct acme_zone *)s->values)->name);
    }
    json_end(w);
}

/* Add the sites with a wildcard that covers the host, and those that it covers. */
static void add_overlapping(struct api_call *c, struct related *r, struct str host)
{
    struct str rest = host, label;
    size_t count = 0;
    struct object *const *all =
        str_starts(host, STR("*")) ? publish_objects(c->server->publish, &count) : NULL;

    related_add(r, publish_index(c->server->publish), RELATED_SITE, STR("*"));
    while (str_cut(&rest, '.', &label))
        related_add(r, publish_index(c->server->publish), RELATED_SITE,
                    arena_printf(&c->arena, "*.%.*s", STR_ARG(rest)));
    for (size_t i = 0; i < count; i++) {
        const struct gateway_server *s =
            site_is_gateway(all[i]) ? site_main_server(all[i]->spec) : NULL;

        for (size_t k = 0; s && k < s->hosts_count; k++) {
            if (match_host_covers(host, s->hosts[k]))
                object_list_add(&r->list, r->arena, all[i]);
        }
    }
}

static struct object_list select_sites(struct api_call *c)
{
    struct related r = {.arena = &c->arena};
    struct object_list named;
    struct str names, name;

    if (!reply_query(c->r, STR("named"), &c->arena, &names))
        return api_find_named(c, kind_get(KIND_GATEWAY), &c->arena);
    for (struct str rest = names; str_next(&rest, ',', &name);)
        related_add(&r, publish_index(c->server->publish), RELATED_SITE, name);
    named = related_sorted(&r);
    if (!api_switch(c, "overlapping"))
        return named;
    while (str_next(&names, ',', &name))
        add_overlapping(c, &r, name);
    for (size_t i = 0; i < named.count; i++) {
        const struct gateway_server *s = site_main_server(named.items[i]->spec);

        for (size_t k = 0; k < s->hosts_count; k++)
            add_overlapping(c, &r, s->hosts[k]);
    }
    return related_sorted(&r);
}

const char *const api_sites_query[] = {"named", "overlapping", "backend", NULL};

void api_list_sites(struct api_call *c)
{
    const struct object_list found = select_sites(c);
    const struct gateway_list gateways = list_gateways(c);
    const struct validate_scope scope = registered_scope(c->server);
    struct world *survey = site_survey_new(publish_index(c->server->publish), &scope);
    struct json_writer *w = api_begin_list(c);
    struct map failed = {0};
    struct str backend;

    traffic_list_unanswered(traffic_of(c->server), &failed);
    for (size_t i = 0; i < found.count; i++) {
        if (site_is_gateway(found.items[i]))
            write_site(c, found.items[i], &gateways, &failed, survey);
    }
    map_done(&failed);
    json_end(w);
    write_gateways(w, &gateways, NULL);
    write_mesh(c);
    if (reply_query(c->r, STR("backend"), &c->arena, &backend))
        write_backend(w, survey, backend);
    site_survey_free(survey);
    api_end(c, 200);
}

const struct node *api_describe_site(struct api_call *c, struct str label)
{
    const struct gateway_list gateways = list_gateways(c);
    const struct validate_scope scope = registered_scope(c->server);
    struct world *survey = site_survey_new(publish_index(c->server->publish), &scope);
    struct related r = {.arena = &c->arena};
    struct node *site = NULL;
    struct err ignored;
    struct buf text;

    related_add(&r, publish_index(c->server->publish), RELATED_LABEL, label);
    buf_init(&text, LIMIT_APPLY_BYTES);
    c->writer = json_writer(&text);
    for (size_t i = 0; i < r.list.count && text.n == 0; i++) {
        if (site_is_gateway(r.list.items[i]))
            write_site(c, r.list.items[i], &gateways, &(struct map){0}, survey);
    }
    site_survey_free(survey);
    if (json_read(arena_str(&c->arena, buf_str(&text)), &c->arena, &site, &ignored))
        site = NULL;
    c->writer = (struct json_writer){0};
    buf_done(&text);
    return site;
}
