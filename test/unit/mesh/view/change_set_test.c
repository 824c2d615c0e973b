/* Many changes, one after another: agents that a change does not touch see what they saw, by a mesh
 * that is built from nothing each time; and those that are told get the same from what is kept
 * between changes. */
#include "mesh/view/live_catalog.h"

#include "mesh/base/random.h"
#include "mesh/base/xxh64.h"
#include "mesh/catalog/parts.h"
#include "test/unit/fixtures/catalog_world.h"

#define STEPS  6000
#define AGENTS 7
#define OFFERS 8 /* of hosts that have two each */
#define NAMES  3
#define FORM(api, kind, name, ns, spec)                                                            \
    "apiVersion: " api "\nkind: " kind "\nmetadata: {name: " name ", namespace: " ns               \
    "}\nspec: " spec "\n"
#define ISTIO(kind, name, ns, spec) FORM("networking.istio.io/v1", kind, name, ns, spec)
#define OUTSIDE(host)               "{hosts: [" host "], ports: [{number: 80, name: http, protocol: HTTP}]}"
#define PEERS(name, ns, spec)       FORM("security.istio.io/v1", "PeerAuthentication", name, ns, spec)
#define POLICY(name, ns, spec)      FORM("security.istio.io/v1", "AuthorizationPolicy", name, ns, spec)
#define FROM_SHOP                   "{from: [{source: {namespaces: [shop]}}]}"

/* Each may be there or not, in one of its forms. The first RULES make no services. */
static const char *const forms[][3] = {
    {ISTIO("VirtualService", "reviews", "shop", ROUTE("reviews", "ratings")),
     ISTIO("VirtualService", "reviews", "shop", ROUTE("reviews", "details")),
     ISTIO("VirtualService", "reviews", "shop",
           "{hosts: [reviews], http: [{match: [{uri: {prefix: /a}}], delegate: {name: part}}, "
           "{route: [{destination: {host: reviews}}]}]}")},
    {ISTIO("VirtualService", "part", "shop", "{http: [{route: [{destination: {host: details}}]}]}"),
     ISTIO("VirtualService", "part", "shop",
           "{http: [{route: [{destination: {host: ratings}}]}]}")},
    {ISTIO("VirtualService", "nobody", "shop", ROUTE("nobody.example", "details")),
     ISTIO("VirtualService", "nobody", "shop", ROUTE("details", "ratings"))},
    {ISTIO("VirtualService", "wide", "shop", ROUTE("\"*.shop.svc.cluster.local\"", "ratings"))},
    {ISTIO("VirtualService", "edge", "shop, labels: {weft/site: www.example}",
           "{hosts: [www.example], gateways: [edge], http: [{route: [{destination: {host: "
           "details}}]}]}"),
     ISTIO("VirtualService", "edge", "shop",
           "{hosts: [www.example], gateways: [edge], http: [{route: [{destination: {host: "
           "reviews}}]}]}"),
     ISTIO("VirtualService", "edge", "shop, labels: {weft/site: www.example}",
           "{hosts: [www.example], gateways: [edge], http: [{route: [{destination: {host: "
           "reviews.shop.svc.cluster.local}}]}]}")},
    {ISTIO("DestinationRule", "ratings", "shop",
           "{host: ratings, trafficPolicy: {loadBalancer: {simple: RANDOM}}}"),
     ISTIO("DestinationRule", "ratings", "shop", "{host: ratings, exportTo: [\".\"]}"),
     ISTIO("DestinationRule", "ratings", "shop",
           "{host: ratings, trafficPolicy: {tls: {mode: SIMPLE, credentialName: c}}}")},
    {"apiVersion: weft/v1\nkind: Credential\nmetadata: {name: c, namespace: shop}\nspec: "
     "{caCertificates: \"-----BEGIN CERTIFICATE-----\\none\\n-----END CERTIFICATE-----\"}\n",
     "apiVersion: weft/v1\nkind: Credential\nmetadata: {name: c, namespace: shop}\nspec: "
     "{caCertificates: \"-----BEGIN CERTIFICATE-----\\ntwo\\n-----END CERTIFICATE-----\"}\n"},
    {POLICY("one", "shop", "{selector: {matchLabels: {app: ratings}}, rules: [{}]}"),
     POLICY("one", "shop", "{selector: {matchLabels: {app: details}}}"),
     POLICY("one", "shop", "{targetRef: {kind: Service, name: reviews}}")},
    {POLICY("some", "shop", "{rules: [{}]}"), POLICY("some", "shop", "{}"),
     POLICY("some", "shop",
            "{targetRefs: [{kind: ServiceEntry, group: networking.istio.io, name: chosen}, {kind: "
            "Service, name: newest}]}")},
    {POLICY("all", "istio-system", "{rules: [{}]}"),
     POLICY("all", "istio-system", "{selector: {matchLabels: {app: ratings}}}")},
    {FORM("telemetry.istio.io/v1", "Telemetry", "calls", "default",
          "{tracing: [{randomSamplingPercentage: 1}]}")},
    {POLICY("tier", "shop", "{selector: {matchLabels: {tier: secret}}}"),
     POLICY("tier", "shop", "{selector: {matchLabels: {version: v3, app: ratings}}}"),
     POLICY("tier", "istio-system", "{selector: {matchLabels: {tier: open}}}")},
    {POLICY("refuse", "shop", "{action: DENY, rules: [" FROM_SHOP "]}"),
     POLICY("refuse", "shop",
            "{action: DENY, targetRef: {kind: Service, name: newest}, rules: [" FROM_SHOP "]}"),
     POLICY("refuse", "istio-system",
            "{action: DENY, selector: {matchLabels: {version: v2}}, rules: [" FROM_SHOP "]}")},
    {ISTIO("DestinationRule", "plain", "shop",
           "{host: details, trafficPolicy: {tls: {mode: DISABLE}}}")},
    {FORM("weft/v1", "RateLimit", "shared", "shop",
          "{selector: {matchLabels: {app: ratings}}, "
          "limits: [{name: all, requests: 5, interval: 1s, scope: service}]}")},
    {POLICY("edge", "shop",
            "{targetRef: {kind: Gateway, group: gateway.networking.k8s.io, name: edge}}")},
    {ISTIO("VirtualService", "bound", "other",
           "{hosts: [b.example], gateways: [shop/edge], http: [{route: [{destination: {host: "
           "api.example}}]}]}"),
     ISTIO("VirtualService", "bound", "shop",
           "{hosts: [b.example], gateways: [none], tcp: [{match: [{gateways: [edge]}], route: "
           "[{destination: {host: ratings}}]}]}")},
    {POLICY("custom", "shop",
            "{selector: {matchLabels: {app: details}}, action: CUSTOM, provider: {name: judge}, "
            "rules: [{}]}")},
#define RULES 18
    {FORM("mesh.istio.io/v1alpha1", "MeshConfig", "default", "istio-system",
          "{extensionProviders: [{name: judge, envoyExtAuthzHttp: {service: api.example, port: 80, "
          "includeAdditionalHeadersInCheck: {key: secret}}}]}")},
    {ISTIO("Sidecar", "default", "shop",
           "{egress: [{hosts: [\"./ratings.shop.svc.cluster.local\"]}]}"),
     ISTIO("Sidecar", "default", "shop", "{egress: [{hosts: [\"./*\"]}]}")},
    {ISTIO("ServiceEntry", "outside", "shop",
           "{hosts: [api.example], ports: [{number: 80, name: http, protocol: HTTP}], resolution: "
           "DNS}"),
     ISTIO("ServiceEntry", "outside", "shop",
           "{hosts: [api.example], exportTo: [\".\"], ports: [{number: 81, name: http, protocol: "
           "HTTP}], resolution: DNS}")},
    {ISTIO("Sidecar", "narrow", "shop",
           "{workloadSelector: {labels: {app: reviews}}, egress: [{hosts: [\"*/api.example\"]}]}"),
     ISTIO("Sidecar", "narrow", "shop",
           "{workloadSelector: {labels: {app: details}}, egress: [{hosts: [\"./*\"]}]}"),
     ISTIO("Sidecar", "narrow", "istio-system", "{egress: [{hosts: [\"./*\"]}]}")},
    {PEERS("default", "shop", "{mtls: {mode: STRICT}}"),
     PEERS("default", "shop", "{mtls: {mode: DISABLE}}"),
     PEERS("default", "istio-system", "{mtls: {mode: STRICT}}")},
    {PEERS("some", "shop", "{selector: {matchLabels: {app: details}}, mtls: {mode: DISABLE}}"),
     PEERS("some", "shop", "{selector: {matchLabels: {version: v2}}, mtls: {mode: STRICT}}"),
     PEERS("some", "shop",
           "{selector: {matchLabels: {app: ratings}}, portLevelMtls: {9080: {mode: DISABLE}}}")},
    {ISTIO("ServiceEntry", "listed", "shop",
           "{hosts: [listed.example], location: MESH_INTERNAL, resolution: STATIC, ports: "
           "[{number: 80, name: http, protocol: HTTP}], "
           "endpoints: [{address: 10.9.9.7, labels: {app: details, security.istio.io/tlsMode: "
           "istio}}]}")},
    {FORM("v1", "Service", "door", "shop",
          "{selector: {istio: edge}, ports: [{port: 80, targetPort: 8080, name: http}]}")},
    {ISTIO("Gateway", "edge", "shop",
           "{selector: {istio: edge}, servers: [{port: {number: 80, name: http, protocol: HTTP}, "
           "hosts: [\"*\"]}]}"),
     ISTIO("Gateway", "edge", "shop",
           "{selector: {istio: edge}, servers: [{port: {number: 15443, name: tls, protocol: TLS}, "
           "hosts: [\"*.local\"], tls: {mode: AUTO_PASSTHROUGH}}]}"),
     ISTIO("Gateway", "edge", "shop",
           "{selector: {istio: edge}, servers: [{port: {number: 8080, name: http, protocol: HTTP}, "
           "hosts: [\"*\"]}]}")},
    {FORM("v1", "Service", "ratings", "shop",
          "{selector: {app: ratings}, ports: [{port: 80, targetPort: 9081, name: web}, {port: 81, "
          "name: more}]}"),
     FORM("v1", "Service", "newest", "shop",
          "{selector: {version: v2}, ports: [{port: 80, targetPort: 9080, name: http}]}")},
    {ISTIO("ServiceEntry", "chosen", "shop",
           "{hosts: [chosen.example, api.example], location: MESH_INTERNAL, resolution: STATIC, "
           "ports: [{number: 80, name: http, protocol: HTTP}], workloadSelector: {labels: {app: "
           "details}}}")},
    {ISTIO("WorkloadEntry", "old", "shop",
           "{address: 10.9.9.9, labels: {app: details, security.istio.io/tlsMode: istio}}"),
     ISTIO("WorkloadEntry", "old", "shop", "{address: 10.9.9.8, labels: {app: ratings}}")},
    {ISTIO("ServiceEntry", "twin", "other", OUTSIDE("api.example")),
     ISTIO("ServiceEntry", "twin", "other", OUTSIDE("nobody.example")),
     ISTIO("ServiceEntry", "twin", "other", OUTSIDE("reviews.shop.svc.cluster.local"))},
    {ISTIO("ServiceEntry", "domain", "shop", OUTSIDE("\"*.shop.svc.cluster.local\"")),
     ISTIO("ServiceEntry", "domain", "shop", OUTSIDE("nobody.example")),
     ISTIO("ServiceEntry", "domain", "shop", OUTSIDE("details.shop.svc.cluster.local"))},
    {FORM("v1", "Service", "reviews", "shop", "{ports: [{port: 82, name: more}]}"),
     FORM("v1", "Service", "reviews", "shop, annotations: {weft/destination-rules-of: ratings}",
          "{ports: [{port: 82, name: more}]}")},
};

struct offer_of_host {
    unsigned address, labels, port, weight; /* address 0: it is away */
    bool is_last_resort, is_withdrawn, is_member, has_other_address;
    unsigned consul; /* 0: none; 1, 2: its forms; 3: it is only listed */
};

struct agent {
    struct viewer viewer;
    struct local_service services[2];
    struct label labels[2];
    struct map subscriptions, padded;
    struct view view; /* when it was asked for last */
    bool is_touched;  /* since then */
    bool is_found;    /* among the readers, by the last change */
    struct view_reader reader;
    uint64_t reserve; /* a sum of it */
};

struct run {
    uint64_t state;
    struct arena arena;
    struct docs docs[COUNT(forms)][3];
    unsigned form[COUNT(forms)]; /* 3: it is not there */
    struct offer_of_host offers[OFFERS];
    bool is_forgotten[NAMES];
    struct local_service known[NAMES];
    struct agent agents[AGENTS];
    struct live_catalog current;
    struct multimap readers;
    size_t pushed, spared, kept, replaced, added, removed;
};

static unsigned pick(struct run *r, unsigned below)
{
    return (unsigned)(random_next(&r->state) % below);
}

static void stable_vip(void *arg, struct str ns, struct str fqdn, struct addr *vip4,
                       struct addr *vip6)
{
    uint64_t hash = str_hash(fqdn);

    (void)arg; /* catalog_input */
    (void)ns;  /* likewise */
    *vip6 = (struct addr){0};
    *vip4 = (struct addr){.family = 4,
                          .ip = {240, (uint8_t)(hash >> 16), (uint8_t)(hash >> 8), (uint8_t)hash}};
}

static void parse_forms(struct run *r)
{
    for (size_t i = 0; i < COUNT(forms); i++) {
        r->form[i] = 3;
        for (size_t k = 0; k < 3 && forms[i][k]; k++) {
            struct docs *d = &r->docs[i][k];

            docs_parse(d, str_from(forms[i][k]), SYNTAX_YAML);
            if (d->result)
                docs_print(d);
            CHECK_INT(d->result, 0);
            CHECK_INT(d->objects.count, 1);
            d->objects.items[0]->meta.revision = 10 * i + k + 1;
        }
    }
}

static void add_agent(struct run *r, size_t i, const char *ns, const char *service,
                      const char *subscription)
{
    struct agent *a = &r->agents[i];

    map_init(&a->subscriptions);
    a->is_touched = true;
    a->viewer = (struct viewer){.wants_selectors = true,
                                .ns = STR("default"),
                                .services = a->services,
                                .subscriptions = &a->subscriptions};
    if (service) {
        struct str name = str_from(service);

        a->labels[0] = (struct label){STR("app"), name};
        a->services[0] = (struct local_service){.ns = str_from(ns),
                                                .name = name,
                                                .account = name,
                                                .port = 9080,
                                                .labels = {a->labels, 1}};
        a->services[0].fqdn = model_fqdn(&r->arena, name, str_from(ns), STR("cluster.local"));
        a->services[0].key = model_service_key(&r->arena, str_from(ns), a->services[0].fqdn);
        a->viewer.service_count = 1;
    }
    if (subscription)
        map_put(&a->subscriptions, str_from(subscription), a);
}

static void begin(struct run *r)
{
    arena_init(&r->arena);
    parse_forms(r);
    live_catalog_init(&r->current, STR("cluster.local"));
    multimap_init(&r->readers);
    add_agent(r, 0, "shop", "reviews", RATINGS);
    add_agent(r, 1, "shop", "ratings", NULL);
    add_agent(r, 2, "shop", "details", "shop/api.example");
    add_agent(r, 3, "default", NULL, REVIEWS);
    add_agent(r, 4, "other", "front", "shop/details.shop.svc.cluster.local");
    add_agent(r, 5, "shop", "edge", NULL);
    add_agent(r, 6, "shop", "details", RATINGS);
    r->agents[6].services[1] = r->agents[1].services[0];
    r->agents[6].viewer.service_count = 2;
    map_put(&r->agents[4].subscriptions, STR("shop/listed.example"), r);
    map_put(&r->agents[4].subscriptions, STR("shop/chosen.example"), r);
    map_put(&r->agents[4].subscriptions, STR("shop/door.shop.svc.cluster.local"), r);
    r->agents[0].viewer.wants_listings = r->agents[4].viewer.wants_listings = true;
    r->agents[5].labels[0] = (struct label){STR("istio"), STR("edge")};
    r->agents[5].services[0].is_gateway = true;
    r->agents[5].services[0].port = 0;
}

static void end(struct run *r)
{
    for (size_t i = 0; i < AGENTS; i++) {
        map_done(&r->agents[i].subscriptions);
        map_done(&r->agents[i].padded);
        view_done(&r->agents[i].view);
        view_reader_drop(&r->readers, &r->agents[i].reader);
    }
    live_catalog_done(&r->current);
    CHECK_INT(r->readers.lists.count, 0);
    multimap_done(&r->readers);
    for (size_t i = 0; i < COUNT(forms); i++) {
        for (size_t k = 0; k < 3 && forms[i][k]; k++)
            docs_done(&r->docs[i][k]);
    }
    arena_done(&r->arena);
}

/* Some of the mesh changes: most often rules alone. */
static bool change_some(struct run *r)
{
    unsigned rounds = 1 + pick(r, 2);
    bool hosts_change = pick(r, 2) == 0;

    for (unsigned n = 0; n < rounds; n++) {
        unsigned i = pick(r, pick(r, 3) ? RULES : COUNT(forms)), form = pick(r, 4);

        r->form[i] = form < 3 && forms[i][form] ? form : 3;
    }
    if (hosts_change)
        r->offers[pick(r, OFFERS)] = (struct offer_of_host){
            pick(r, 5) % 3,  pick(r, 2),      pick(r, 2),      pick(r, 2), pick(r, 4) == 0,
            pick(r, 4) == 0, pick(r, 2) == 0, pick(r, 4) == 0, pick(r, 4)};
    if (hosts_change && pick(r, 8) == 0)
        r->is_forgotten[pick(r, NAMES)] ^= true;
    return hosts_change;
}

static void offer(struct run *r, struct world *w, size_t i)
{
    static const char *const names[OFFERS] = {"reviews", "ratings", "details", "ratings",
                                              "details", "reviews", "front",   "ratings"};
    const struct offer_of_host *o = &r->offers[i];
    struct registered *row = &w->rows[w->in.registered_count];
    size_t host = i % (OFFERS / 2);

    if (!o->address)
        return;
    registered(w, "shop", names[i], arena_printf(&w->arena, "10.0.%u.%zu", o->address, host).p, 80,
               (uint16_t)(9080 + o->port),
               arena_printf(&w->arena, "app=%s%s", names[i], o->labels ? ",version=v2" : "").p);
    row->host_id = arena_printf(&w->arena, "%zu", host);
    row->weight = o->weight;
    row->is_last_resort = o->is_last_resort;
    row->service.withdrawn = o->is_withdrawn ? STR("drained") : STR_NONE;
    row->service.is_member = o->is_member;
    if (o->consul)
        row->service.consul = arena_printf(&w->arena, "{\"Port\":%u}", o->consul);
    row->service.is_gateway = o->consul == 3;
    row->service.other_addresses = ARENA_ARRAY(&w->arena, 1, struct addr);
    row->service.other_address_count = o->has_other_address;
    /* which is also the first one of another */
    CHECK(addr_parse_ip(STR("10.0.1.1"), row->service.other_addresses));
}

static void offer_gateway(struct run *r, struct world *w)
{
    struct registered *row = &w->rows[w->in.registered_count];

    registered(w, "shop", "edge", "10.0.9.1", 0, 0, "istio=edge");
    row->host_id = STR("9");
    row->service.is_gateway = true;
    registrations_set_host(&r->current.registrations, row->host_id, row, 1);
}

static void fill(struct run *r, struct world *w, struct object **objects)
{
    static const char *const known[NAMES] = {"reviews", "ratings", "details"};

    world_init(w, NOTHING);
    w->in.vip = stable_vip;
    w->in.objects = objects;
    w->in.object_count = 0;
    for (size_t i = 0; i < COUNT(forms); i++) {
        if (r->form[i] < 3)
            objects[w->in.object_count++] = r->docs[i][r->form[i]].objects.items[0];
    }
    for (size_t host = 0; host < OFFERS / 2; host++) {
        size_t first = w->in.registered_count;

        offer(r, w, host);
        offer(r, w, host + OFFERS / 2);
        registrations_set_host(&r->current.registrations, arena_printf(&w->arena, "%zu", host),
                               &w->rows[first], w->in.registered_count - first);
    }
    offer_gateway(r, w);
    w->in.known = r->known;
    for (size_t i = 0; i < NAMES; i++) {
        struct local_service *port = &r->known[w->in.known_count];

        *port = (struct local_service){.ns = STR("shop"),
                                       .name = str_from(known[i]),
                                       .port = 9080,
                                       .service_port = 80,
                                       .protocol = STR("http")};
        registrations_set_name(&r->current.registrations, port->name, port, !r->is_forgotten[i]);
        w->in.known_count += !r->is_forgotten[i];
    }
}

static void check_same(const struct resources *want, const struct view *has)
{
    struct resource_sum wanted = {0}, held;

    resource_sum_add_all(&wanted, want);
    view_sum(has, &held);
    CHECK(resource_sum_equal(&held, &wanted));
}

/* Views find policies by an index; this asks each of them. */
static void check_policies(struct world *w, const struct agent *a, const struct resources *has)
{
    for (size_t i = 0; i < w->c.object_count; i++) {
        const struct object *o = w->c.objects[i];
        struct str key = arena_printf(&w->arena, "object/AuthorizationPolicy/%.*s/%.*s",
                                      STR_ARG(o->meta.ns), STR_ARG(o->meta.name));
        bool applies = false;

        if (o->meta.kind->id != KIND_AUTHORIZATION_POLICY)
            continue;
        for (size_t k = 0; k < a->viewer.service_count; k++)
            applies |= catalog_is_for(&w->c, o->meta.ns, catalog_policy_target(o), &a->services[k]);
        CHECK_INT(map_get(&has->by_key, key) != NULL, applies);
    }
}

/* Subscriptions to nothing make the view so large that its pieces are kept. */
static void update_view(struct run *r, struct agent *a)
{
    struct viewer v = a->viewer;
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));)
        map_put(&a->padded, e->key, a);
    while (a->padded.count < 100)
        map_put(&a->padded, arena_printf(&r->arena, "%zu", a->padded.count), a);
    v.subscriptions = &a->padded;
    catalog_share_view(&r->current.catalog, &v, r->current.views, &a->view, NULL);
    CHECK(a->view.pieces.count > 0);
}

static void follow(struct run *r, struct world *w, struct agent *a)
{
    struct resources want;

    if (a->is_touched) {
        if (pick(r, 4) == 0) /* a slow one gets several changes at once */
            return;
        update_view(r, a);
        a->is_touched = false;
        if (pick(r, 8) == 0) /* it comes anew */
            view_reader_drop(&r->readers, &a->reader);
        view_reader_set(&r->readers, &a->reader, &a->view.lists.names, false);
        r->pushed++;
    } else {
        r->spared++;
    }
    resources_init(&want);
    catalog_view(&w->c, &a->viewer, &want);
    check_same(&want, &a->view);
    check_policies(w, a, &want);
    resources_done(&want);
}

static void found(struct view_reader *reader)
{
    CONTAINER(reader, struct agent, reader)->is_found = true;
}

static void find_touched(struct run *r, const struct change_set *t)
{
    for (size_t i = 0; i < AGENTS; i++)
        r->agents[i].is_found = r->agents[i].reader.names.count == 0;
    view_readers_each(&r->readers, t, found);
    view_readers_each_announced(&r->readers, t, found);
    for (size_t i = 0; i < AGENTS; i++) {
        struct agent *a = &r->agents[i];

        CHECK(a->reader.names.count == 0 ||
              a->is_found == change_set_affects(t, &a->view.lists.names));
        a->is_touched |= a->is_found;
    }
}

static void take(struct run *r, const struct catalog_input *in, bool have_hosts_changed,
                 struct change_set *t)
{
    size_t services = r->current.catalog.service_count;
    bool is_taken = live_catalog_update(&r->current, in, t);

    r->kept += is_taken && !have_hosts_changed;
    r->replaced += is_taken && have_hosts_changed;
    r->added += r->current.catalog.service_count > services;
    r->removed += r->current.catalog.service_count < services;
    if (!is_taken)
        live_catalog_build(&r->current, in, t);
}

TEST(an_unaffected_agent_keeps_its_view)
{
    static struct run r = {.state = 11};
    static struct change_set touched;

    begin(&r);
    for (unsigned step = 0; step < STEPS; step++) {
        struct object *objects[COUNT(forms)];
        bool have_hosts_changed = change_some(&r);
        struct world w;

        fill(&r, &w, objects);
        build(&w);
        change_set_clear(&touched);
        take(&r, &w.in, have_hosts_changed, &touched);
        find_touched(&r, &touched);
        if (pick(&r, 16) == 0) { /* a host edits its services */
            r.agents[6].services[1] = r.agents[pick(&r, 2)].services[0];
            r.agents[6].is_touched = true;
        }
        for (size_t i = 0; i < AGENTS; i++)
            follow(&r, &w, &r.agents[i]);
        CHECK_INT(r.current.catalog.service_count, w.c.service_count);
        world_done(&w);
    }
    CHECK(r.kept > STEPS / 4);
    CHECK(r.replaced > STEPS / 8);
    CHECK(r.added > STEPS / 100 && r.removed > STEPS / 100);
    change_set_clear(&touched);
    CHECK(r.spared > STEPS * AGENTS / 4);
    end(&r);
}

static bool add_to_sum(void *arg, const struct service *s, const struct resources *set)
{
    uint64_t *total = arg;
    struct resource_sum sum = {0};

    if (set) {
        resource_sum_add_all(&sum, set);
        *total += xxh64(s->key, sum.words[0]);
    }
    return true;
}

TEST(a_reserve_changes_only_if_the_change_set_says_so)
{
    static struct run r = {.state = 23};
    static struct change_set touched;

    begin(&r);
    for (unsigned step = 0; step < STEPS / 2; step++) {
        struct object *objects[COUNT(forms)];
        const bool have_hosts_changed = change_some(&r);
        struct world w;

        fill(&r, &w, objects);
        change_set_clear(&touched);
        take(&r, &w.in, have_hosts_changed, &touched);
        for (struct agent *a = r.agents; a < r.agents + AGENTS; a++) {
            uint64_t sum = 0;

            catalog_view_reserve(&r.current.catalog, &a->viewer, r.current.views, 0, add_to_sum,
                                 &sum);
            CHECK(sum == a->reserve || touched.all || touched.affects_reserves);
            a->reserve = sum;
        }
        r.spared += !change_set_is_empty(&touched) && !touched.all && !touched.affects_reserves;
        world_done(&w);
    }
    change_set_clear(&touched);
    CHECK(r.spared > STEPS / 100);
    end(&r);
}

/* Publish the present forms. Returns a bit for each agent that is told at once, and ALL_BUILT. */
#define ALL_BUILT (1u << AGENTS)

static unsigned told_at_once(struct run *r)
{
    struct object *objects[COUNT(forms)];
    struct change_set t = {0};
    unsigned told = 0;
    struct world w;

    fill(r, &w, objects);
    if (!live_catalog_update(&r->current, &w.in, &t)) {
        live_catalog_build(&r->current, &w.in, &t);
        told = ALL_BUILT;
    }
    for (size_t i = 0; i < AGENTS; i++)
        r->agents[i].is_found = false;
    view_readers_each(&r->readers, &t, found);
    for (size_t i = 0; i < AGENTS; i++) {
        struct agent *a = &r->agents[i];

        told |= (unsigned)a->is_found << i;
        update_view(r, a);
        view_reader_set(&r->readers, &a->reader, &a->view.lists.names, false);
    }
    change_set_clear(&t);
    world_done(&w);
    return told;
}

static unsigned told_of(struct run *r, const char *kind, const char *name, unsigned form)
{
    for (size_t i = 0; i < COUNT(forms); i++) {
        const struct object *o = r->docs[i][0].objects.items[0];

        if (str_eq(str_from(o->meta.kind->name), str_from(kind)) &&
            str_eq(o->meta.name, str_from(name)))
            r->form[i] = form;
    }
    return told_at_once(r);
}

TEST(sidecars_gateways_and_peer_authentications_concern_whom_they_select)
{
    static struct run r;

    begin(&r);
    CHECK_INT(told_at_once(&r), ALL_BUILT);
    CHECK_INT(told_of(&r, "Sidecar", "narrow", 0), 1u << 0);
    CHECK_INT(told_of(&r, "Sidecar", "narrow", 1), 1u << 0 | 1u << 2 | 1u << 6);
    CHECK_INT(told_of(&r, "Gateway", "edge", 0), 1u << 5);
    CHECK_INT(told_of(&r, "PeerAuthentication", "some", 0), 1u << 2 | 1u << 6);
    CHECK(told_of(&r, "PeerAuthentication", "default", 2) & ALL_BUILT);
    end(&r);
}

TEST(borrowed_rules_concern_the_callers_of_the_borrower)
{
    const unsigned caller = 1u << 3; /* of reviews alone */
    static struct run r;

    begin(&r);
    (void)told_of(&r, "Service", "reviews", 0);
    CHECK(!(told_of(&r, "DestinationRule", "ratings", 0) & caller));
    CHECK(told_of(&r, "Service", "reviews", 1) & caller);
    CHECK(told_of(&r, "DestinationRule", "ratings", 2) & caller);
    CHECK(told_of(&r, "Service", "reviews", 0) & caller);
    end(&r);
}

TEST(a_new_service_is_urgent_for_its_callers_and_for_all_if_a_document_defines_it)
{
    static struct run r;

    begin(&r);
    r.is_forgotten[1] = true;
    (void)told_at_once(&r);
    r.offers[1].address = 1; /* ratings: its caller and its host */
    CHECK_INT(told_at_once(&r), 1u << 0 | 1u << 1 | 1u << 6);
    CHECK_INT(told_of(&r, "ServiceEntry", "outside", 0), ALL_BUILT - 1);
    end(&r);
}
