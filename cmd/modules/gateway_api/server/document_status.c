/* The `status` of the documents, from the mesh as it is now, and the same as problems. */
#include "cmd/modules/gateway_api/server/gateway_api.h"

#include "cmd/modules/gateway_api/derive/sharing.h"
#include "cmd/modules/gateway_api/derive/status.h"
#include "cmd/modules/gateway_api/derive/verdicts.h"
#include "cmd/server/api/problems/listening.h"
#include "cmd/server/change/registered.h"
#include "cmd/server/publish/publish.h"
#include "mesh/catalog/catalog.h"
#include "mesh/kinds/credential.h"
#include "mesh/os/problems.h"
#include "mesh/schema/namespace_list.h"
#include "mesh/snapshot/snapshot.h"
#include "pki/cert.h"
#include "store/records/operator_rows.h"
#include "store/records/revision.h"

#define DOCUMENTS_SHOWN 5u /* as problems, and as many as notes */

struct facts {
    struct server_state *server;
    struct listening_survey *survey;
    struct arena *arena;
    struct object_list policies; /* the PeerAuthentications, once `has_policies` */
    bool has_policies;
    struct arena *lasting; /* for those */
};

static bool has_port(const struct service_port *ports, size_t count, uint32_t port)
{
    bool has = port == 0 || count == 0;

    for (size_t i = 0; i < count && !has; i++)
        has = ports[i].number == port;
    return has;
}

/* A registered service whose instances are all away is not in the catalog. */
static bool has_service(void *arg, struct str fqdn, struct str ns, uint32_t port)
{
    const struct facts *f = arg;
    const struct validate_scope scope = registered_scope(f->server);
    struct service_port *ports = NULL;
    size_t count;

    for (const struct service *s = map_get(&publish_catalog(f->server->publish)->services_by_fqdn,
                                           arena_lower(f->arena, fqdn));
         s; s = s->same_name) {
        if (has_port(s->ports, s->port_count, port))
            return true;
    }
    if (!scope.knows_host(scope.arg, fqdn, ns))
        return false;
    count = scope.service_ports(scope.arg, fqdn, f->arena, &ports);
    return has_port(ports, count, port);
}

/* The catalog has the certificates that ACME has issued. */
static const struct credential *credential(void *arg, struct str ns, struct str name)
{
    const struct facts *f = arg;
    const struct object *o =
        catalog_object(publish_catalog(f->server->publish), KIND_CREDENTIAL, ns, name);

    return o ? o->spec : NULL;
}

static size_t addresses(void *arg, const struct object *gateway, struct str **out)
{
    return listening_addresses(((const struct facts *)arg)->survey, gateway, out);
}

static struct listening listening(void *arg, const struct listening_port *port)
{
    return listening_judge(((const struct facts *)arg)->survey, port, NULL);
}

static void list_policies(struct facts *f, const struct catalog *c)
{
    for (size_t i = 0; !f->has_policies && i < c->object_count; i++) {
        if (c->objects[i]->meta.kind->id == KIND_PEER_AUTHENTICATION)
            object_list_add(&f->policies, f->lasting, c->objects[i]);
    }
    f->has_policies = true;
}

/* One instance stands for all. */
static bool is_strict(void *arg, struct str fqdn, struct str port_name)
{
    struct facts *f = arg;
    const struct catalog *c = publish_catalog(f->server->publish);
    const struct service *s = map_get(&c->services_by_fqdn, arena_lower(f->arena, fqdn));
    const struct workload *w = s && s->workload_count > 0 ? s->workloads[0] : NULL;
    bool is = false;

    list_policies(f, c);
    for (size_t i = 0; w && w->is_mesh && i < w->port_count; i++) {
        if (port_name.n > 0 && !str_eq(w->ports[i].name, port_name))
            continue;
        is = catalog_mtls_mode(f->policies.items, f->policies.count,
                               str_from(f->server->settings.root_namespace), w->ns, &w->labels,
                               w->ports[i].target_port) == MTLS_STRICT;
        if (!is)
            break;
    }
    return is;
}

static struct derive_facts facts_of(struct facts *f)
{
    return (struct derive_facts){f,         has_service, credential, addresses,
                                 listening, cert_hosts,  is_strict};
}

struct node *document_status(const struct api *api, const struct map *elsewhere,
                             const struct object_meta *m, struct arena *a)
{
    struct facts f = {.server = api->server,
                      .survey = listening_survey_new(api, elsewhere, a),
                      .arena = a,
                      .lasting = a};
    const struct derive_facts facts = facts_of(&f);
    struct err reported; /* as a problem, when the change is published */

    if (!m->kind->is_translated || publish_now(api->server->publish, &reported))
        return NULL;
    return derive_status(publish_derivation(api->server->publish), m, &facts, a);
}

/* Routes that an earlier release has stored, and that repeat too much to be served. */
static void report_left_out(const struct derivation *d, struct problems *p)
{
    const struct source *s, *example = NULL;
    size_t count = 0;
    struct arena a;

    for (size_t i = 0; (s = derivation_source_at(d, i)); i++) {
        count += s->is_left_out;
        example = s->is_left_out ? s : example;
    }
    if (!example)
        return;
    arena_init(&a);
    problems_add(p, PROBLEM_ROUTE_SIZE,
                 "%.*s is not served: " LEFT_OUT_REASON
                 "; weft analyze lists all such routes (%zu): "
                 "delete them, name one listener by sectionName, or use fewer hostnames",
                 STR_ARG(object_label(&a, &example->object->meta)), count);
    arena_done(&a);
}

/* ---- wildcards of editors ---- */

/* The credentials of teams' editors: their namespaces, and their names in the history. */
struct editors {
    bool is_read;
    struct map namespaces, actors;
};

static void read_editors(struct server_state *s, struct editors *e, struct arena *a)
{
    struct operator_row *rows;
    struct err ignored; /* status reports a store that cannot be read */
    size_t count;

    e->is_read = true;
    if (operator_row_list(s->store, a, &rows, &count, &ignored))
        return;
    for (size_t i = 0; i < count; i++) {
        struct str rest = rows[i].namespaces, ns;

        if (!str_eq(rows[i].role, STR("edit")) || rest.n == 0 || str_eq(rest, STR("*")))
            continue;
        map_put(&e->actors, operator_row_actor(&rows[i], a), e);
        while (str_next(&rest, ',', &ns))
            map_put(&e->namespaces, ns, e);
    }
}

/* If the history no longer has the author, it may have been an editor. */
static bool is_of_editor(struct server_state *s, struct editors *e, const struct object_meta *m,
                         struct arena *a)
{
    const struct revision_object *stored =
        revision_get(s->revisions, str_from(m->kind->name), m->ns, m->name);
    struct revision_entry entry;
    struct err ignored;

    if (!e->is_read)
        read_editors(s, e, a);
    return stored && map_get(&e->namespaces, m->ns) &&
           (revision_find(s->revisions, stored->revision, a, &entry, &ignored) ||
            map_get(&e->actors, entry.who));
}

/* Before release 0.9.0, an editor could take a wildcard. */
static void check_wildcards(struct server_state *server, const struct derivation *d,
                            struct problems *p)
{
    struct editors editors = {0};
    const struct source *s;
    struct arena a;

    arena_init(&a);
    for (size_t i = 0, shown = 0; shown < DOCUMENTS_SHOWN && (s = derivation_source_at(d, i));
         i++) {
        const struct object_meta *m = &s->object->meta;
        const struct str host =
            kind_is_route(m->kind->id) ? sharing_find_whole_wildcard(d, s->object) : STR_NONE;

        if (host.n == 0 || !is_of_editor(server, &editors, m, &a))
            continue;
        shown++;
        problems_add(p, PROBLEM_UNSAFE_DOCUMENT,
                     "%.*s gives a team all of %.*s at a shared Gateway: name its hosts, or add a "
                     "listener with that hostname which admits only " GWAPI_NAMESPACE_LABEL
                     ": %.*s",
                     STR_ARG(object_label(&a, m)), STR_ARG(host), STR_ARG(m->ns));
    }
    map_done(&editors.namespaces);
    map_done(&editors.actors);
    arena_done(&a);
}

/* ---- all documents ---- */

void document_status_problems(const struct api *api, const struct map *elsewhere,
                              struct problems *p)
{
    const struct derivation *d = publish_derivation(api->server->publish);
    struct arena hosts, a;
    struct facts f = {.server = api->server, .arena = &a, .lasting = &hosts};
    const struct derive_facts facts = facts_of(&f);
    size_t counts[DERIVE_GRADES] = {0};
    const struct source *s;

    report_left_out(d, p);
    arena_init(&hosts);
    f.survey = listening_survey_new(api, elsewhere, &hosts);
    for (size_t i = 0; (s = derivation_source_at(d, i)); i++) {
        struct derive_fault fault;
        struct str text;

        arena_init(&a);
        fault = derive_status_fault(d, &s->object->meta, &facts, &a);
        if (fault.grade != DERIVE_WELL && counts[fault.grade]++ < DOCUMENTS_SHOWN) {
            text = arena_printf(&a, "%.*s (%.*s); see weft get %s -A",
                                STR_ARG(object_label(&a, &s->object->meta)), STR_ARG(fault.message),
                                s->object->meta.kind->plural);
            if (fault.grade == DERIVE_FAILING)
                problems_add(p, PROBLEM_GATEWAY_DOWN, "calls may fail at %.*s", STR_ARG(text));
            else
                problems_note(p, "not all rules are in effect for %.*s", STR_ARG(text));
        }
        arena_done(&a);
    }
    arena_done(&hosts);
    check_wildcards(api->server, d, p);
}
