/* ServiceEntries without an address: one listener serves all of a port. */
#include "test/unit/fixtures/sidecar_world.h"

#include "proxy/http/route.h"

static const struct {
    const char *host, *protocol;
} entries[] = {
    {"*.http.test", "HTTP"},
    {"*.tls.test", "TLS"},
    {"one.test", "TLS"},
    {"db.test", "TCP"},
};

static void add_entry(struct mesh *m, size_t i, size_t age, const char *ns, bool is_subscribed)
{
    mesh_apply(m,
               arena_printf(&m->w.arena,
                            "{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: "
                            "{name: e%zu, namespace: %s}, spec: {hosts: ['%s'], ports: [{number: "
                            "3306, name: p, protocol: %s}]}}",
                            i, ns, entries[i].host, entries[i].protocol)
                   .p);
    m->objects.items[m->objects.count - 1]->meta.created_ms = (int64_t)(age + 2) * 1000;
    if (is_subscribed)
        map_put(&m->subscriptions,
                model_service_key(&m->w.arena, str_from(ns), str_from(entries[i].host)), m);
}

static const struct listener *start(struct mesh *m)
{
    world_local(&m->w, "shop", "web", 8080, "http", "app=web");
    mesh_run(m);
    CHECK(world_listener(&m->w, "192.0.2.1:3306") == world_listener(&m->w, "[2001:db8::1]:3306"));
    return world_listener(&m->w, "192.0.2.1:3306");
}

/* The cluster for a server name, or the service that it waits for. */
static const char *route_of(const struct listener *l, const char *name)
{
    const struct tcp_route *r = route_tcp(l, &(struct addr){.family = 4}, str_from(name));

    return r->pending.n ? r->pending.p : r->clusters[0].cluster.p;
}

/* Every set of the entries, in every rotation of their ages, with and without REGISTRY_ONLY. */
TEST(entries_of_one_port_do_not_hide_each_other)
{
    for (unsigned n = 0; n < 15 * 4 * 2; n++) {
        const unsigned set = n % 15 + 1, rotation = n / 15 % 4, refuses = n / 60;
        const char *unknown = refuses ? "BlackHoleCluster" : "PassthroughCluster",
                   *rest = set & 8 ? "outbound|3306||db.test" : unknown;
        const struct listener *l;
        struct mesh m;

        mesh_init(&m);
        for (size_t i = 0; i < COUNT(entries); i++) {
            if (set & BIT(i))
                add_entry(&m, i, (i + rotation) % COUNT(entries), "shop", true);
        }
        if (refuses)
            mesh_sidecar(&m, "shop", "ns", "{outboundTrafficPolicy: {mode: REGISTRY_ONLY}}");
        l = start(&m);
        CHECK_INT(l->protocol, set & 1 ? APP_SNIFF : APP_TCP);
        CHECK_INT(l->reads_sni, (set & 6) != 0);
        if (set & 1)
            CHECK_TEXT(world_vhost_text(&m.w, l->http, "a.http.test"), "3306||*.http.test");
        CHECK_TEXT(route_of(l, "a.tls.test"), set & 2 ? "outbound|3306||*.tls.test" : rest);
        CHECK_TEXT(route_of(l, "one.test"), set & 4 ? "outbound|3306||one.test" : rest);
        CHECK_TEXT(route_of(l, "other.test"), rest);
        CHECK_TEXT(route_of(l, ""), rest);
        mesh_done(&m);
    }
}

TEST(only_the_names_of_an_entry_wait_for_its_rules)
{
    const struct listener *l;
    struct mesh m;

    mesh_init(&m);
    add_entry(&m, 1, 0, "shop", false);
    add_entry(&m, 2, 1, "shop", true);
    l = start(&m);
    CHECK(!l->is_pending);
    CHECK_TEXT(route_of(l, "a.tls.test"), "shop/*.tls.test");
    CHECK_TEXT(route_of(l, "one.test"), "outbound|3306||one.test");
    CHECK_TEXT(route_of(l, "other.test"), "PassthroughCluster");
    mesh_done(&m);
}

/* The kernel captures the port for the service of namespace bank, and so for the others too. */
TEST(a_caller_that_does_not_see_the_entry_is_relayed)
{
    const struct listener *l;
    struct mesh m;

    mesh_init(&m);
    mesh_apply(&m, "{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: {name: e, "
                   "namespace: bank}, spec: {hosts: [db.test], exportTo: [.], ports: [{number: "
                   "3306, name: p, protocol: TCP}]}}");
    world_local(&m.w, "bank", "teller", 8081, "http", "app=teller");
    l = start(&m);
    CHECK(!l->is_pending);
    CHECK_TEXT(route_of(l, ""), "PassthroughCluster");
    mesh_done(&m);
}

TEST(the_memory_of_a_listener_grows_as_its_hosts_do)
{
    const size_t count = 250;
    const struct listener *l;
    struct mesh m;

    mesh_init(&m);
    for (size_t i = 0; i < count; i++) {
        const struct str host = arena_printf(&m.w.arena, "h%zu.test", i);

        buf_printf(&m.w.text, "%s%.*s", i ? ", " : "", STR_ARG(host));
        map_put(&m.subscriptions, model_service_key(&m.w.arena, STR("shop"), host), &m);
    }
    mesh_apply(&m,
               arena_printf(&m.w.arena,
                            "{apiVersion: networking.istio.io/v1, kind: ServiceEntry, metadata: "
                            "{name: e, namespace: shop}, spec: {hosts: [%.*s], ports: [{number: "
                            "3306, name: p, protocol: TLS}]}}",
                            STR_ARG(buf_str(&m.w.text)))
                   .p);
    l = start(&m);
    CHECK_INT(l->tcp_count, count + 1);
    CHECK_STR(str_from(route_of(l, "h249.test")), "outbound|3306||h249.test");
    CHECK_STR(str_from(route_of(l, "other.test")), "PassthroughCluster");
    CHECK(l->part.arena.bytes < 1000 * count);
    mesh_done(&m);
}
