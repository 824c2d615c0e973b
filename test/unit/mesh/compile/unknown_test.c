/* Destinations without an entry: whose policy counts, and what is made of it. */
#include "test/unit/fixtures/sidecar_world.h"

#include "mesh/compile/unknown.h"
#include "mesh/snapshot/directory.h"
#include "proxy/http/route.h"

#define POLICY(mode) "{outboundTrafficPolicy: {mode: " mode "}}"

/* This host runs shop/web; another one shop/reviews. There are two external hosts. */
static void start(struct mesh *m)
{
    mesh_init(m);
    world_local(&m->w, "shop", "web", 8080, "http", "app=web");
    mesh_service(m, "shop", "reviews", "10.0.0.1", 9080, "http");
    mesh_apply(m, "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: out, "
                  "namespace: shop}\n"
                  "spec:\n  hosts: [a.test, b.test]\n  resolution: DNS\n"
                  "  ports: [{number: 443, name: tls, protocol: TLS}, {number: 80, name: http, "
                  "protocol: HTTP}]\n");
    mesh_apply(m, "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: at, "
                  "namespace: shop}\n"
                  "spec:\n  hosts: [at.test]\n  addresses: [203.0.113.7]\n  resolution: DNS\n  "
                  "ports: [{number: 443, name: tls, protocol: TLS}]\n");
    map_put(&m->subscriptions, STR("shop/a.test"), m);
}

static void mesh_policy(struct mesh *m, const char *spec)
{
    mesh_apply(m, arena_printf(&m->w.arena,
                               "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: "
                               "{name: default, namespace: istio-system}\nspec: %s\n",
                               spec)
                      .p);
}

TEST(the_sidecars_policy_goes_before_that_of_the_mesh)
{
    static const struct {
        const char *mesh, *sidecar, *kind; /* kind: whose it is; "" nobody's */
        bool refuses;
    } rows[] = {
        {NULL, NULL, "", false},
        {"{}", "{egress: [{hosts: [./*]}]}", "", false},
        {POLICY("ALLOW_ANY"), NULL, "MeshConfig", false},
        {POLICY("REGISTRY_ONLY"), NULL, "MeshConfig", true},
        {POLICY("REGISTRY_ONLY"), "{egress: [{hosts: [./*]}]}", "MeshConfig", true},
        {POLICY("REGISTRY_ONLY"), POLICY("ALLOW_ANY"), "Sidecar", false},
        {POLICY("ALLOW_ANY"), POLICY("REGISTRY_ONLY"), "Sidecar", true},
        /* Istio's zero */
        {NULL, "{outboundTrafficPolicy: {}}", "Sidecar", true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct outbound_rule r;
        struct mesh m;

        start(&m);
        if (rows[i].mesh)
            mesh_policy(&m, rows[i].mesh);
        if (rows[i].sidecar)
            mesh_sidecar(&m, "shop", "ns", rows[i].sidecar);
        mesh_run(&m);
        r = compile_outbound_rule(&m.w.c, &m.w.self);
        CHECK_TEXT(r.from ? r.from->meta.kind->name : "", rows[i].kind);
        CHECK_INT(r.refuses, rows[i].refuses);
        CHECK_INT(m.w.s->unknown != NULL, rows[i].refuses);
        CHECK_INT(snapshot_cluster(m.w.s, STR("BlackHoleCluster")) != NULL, rows[i].refuses);
        mesh_done(&m);
    }
}

TEST(the_policy_of_any_caller_has_all_destinations_captured)
{
    for (int is_named = 0; is_named < 2; is_named++) {
        struct mesh m;

        start(&m);
        world_local(&m.w, "bank", "job", 9000, "", "app=job")->calls.is_set = is_named;
        mesh_sidecar(&m, "bank", "ns", POLICY("REGISTRY_ONLY"));
        mesh_run(&m);
        CHECK(!compile_outbound_rule(&m.w.c, &m.w.self).refuses);
        CHECK_INT(compile_capture_rule(&m.w.c, &m.w.self).refuses, is_named);
        mesh_done(&m);
    }
}

static const char *unknown_at(struct mesh *m, const char *at, const char *host)
{
    const struct listener *l = world_listener(&m->w, at);
    struct str awaited;

    l = l ? l : m->w.s->unknown;
    if (!snapshot_vhost(m->w.s, l, str_from(host), &awaited))
        return arena_printf(&m->w.arena, "waits for %.*s", STR_ARG(awaited)).p;
    return world_vhost_text(&m->w, l->http, host);
}

/* The cluster for a server name, or "waits for" its service. */
static const char *tls_at(struct mesh *m, const char *at, const char *name)
{
    const struct listener *l = world_listener(&m->w, at);
    const struct tcp_route *r;
    struct str awaited;
    struct addr to;

    CHECK(addr_parse(str_from(at), &to));
    l = l ? l : m->w.s->unknown;
    awaited = directory_awaited_host(m->w.s->directory, str_from(name), l->http->port);
    if (awaited.n)
        return arena_printf(&m->w.arena, "waits for %.*s", STR_ARG(awaited)).p;
    r = route_tcp(l, &to, str_from(name));
    return r->pending.n ? arena_printf(&m->w.arena, "waits for %.*s", STR_ARG(r->pending)).p
                        : r->clusters[0].cluster.p;
}

/* Programs may have an address from elsewhere than the agent. */
TEST(a_service_is_matched_by_name_at_any_address)
{
    for (unsigned i = 0; i < 2; i++) {
        const char *rest =
            i ? "BlackHoleCluster; method=CONNECT BlackHoleCluster" : "PassthroughCluster";
        const char *rest_of_tls = i ? "BlackHoleCluster" : "PassthroughCluster";
        struct mesh m;

        start(&m);
        m.w.self.takes_all = i == 0;
        mesh_policy(&m, i ? POLICY("REGISTRY_ONLY") : POLICY("ALLOW_ANY"));
        mesh_run(&m);
        CHECK_TEXT(unknown_at(&m, "203.0.113.9:80", "a.test"), "80||a.test");
        CHECK_TEXT(unknown_at(&m, "[2001:db8::9]:80", "a.test"), "80||a.test");
        CHECK_TEXT(unknown_at(&m, "203.0.113.9:80", "b.test"), "waits for shop/b.test");
        CHECK_TEXT(unknown_at(&m, "203.0.113.9:80", "c.test"), rest);
        CHECK_TEXT(unknown_at(&m, "203.0.113.9:9080", "reviews"), "9080||reviews.shop");
        CHECK_TEXT(unknown_at(&m, "203.0.113.9:81", "a.test"), rest);
        CHECK_TEXT(tls_at(&m, "203.0.113.9:443", "a.test"), "outbound|443||a.test");
        CHECK_TEXT(tls_at(&m, "203.0.113.9:443", "b.test"), "waits for shop/b.test");
        /* it has an address, too */
        CHECK_TEXT(tls_at(&m, "203.0.113.9:443", "at.test"), "waits for shop/at.test");
        CHECK_TEXT(tls_at(&m, "203.0.113.9:443", "c.test"), rest_of_tls);
        CHECK_TEXT(tls_at(&m, "203.0.113.9:444", "a.test"), rest_of_tls);
        CHECK_TEXT(tls_at(&m, "203.0.113.9:25", ""), rest_of_tls);
        /* the server speaks first */
        CHECK_INT(world_listener(&m.w, "203.0.113.9:25")->protocol, APP_TCP);
        mesh_done(&m);
    }
}

#define PROXY(host)                                                                                \
    "{outboundTrafficPolicy: {mode: ALLOW_ANY, egressProxy: {host: " host                          \
    ", port: {number: 8443}}}}"

TEST(an_egress_proxy_gets_what_has_no_entry)
{
    const char *cluster = "outbound|8443||out.infra.svc.cluster.local";

    for (unsigned is_known = 0; is_known < 2; is_known++) {
        struct mesh m;

        start(&m);
        mesh_service(&m, "infra", "out", "10.0.0.3", 8443, "tcp");
        if (!is_known)
            /* nobody has called it yet */
            (void)map_del(&m.subscriptions, STR("infra/out.infra.svc.cluster.local"));
        mesh_sidecar(&m, "shop", "ns", PROXY("out.infra.svc.cluster.local"));
        mesh_run(&m);
        CHECK(compile_outbound_rule(&m.w.c, &m.w.self).proxy);
        CHECK_INT(m.w.s->unknown->is_pending, !is_known);
        CHECK_TEXT(tls_at(&m, "203.0.113.9:444", "c.test"), cluster);
        CHECK_TEXT(tls_at(&m, "203.0.113.9:25", ""), cluster);
        if (is_known) {
            CHECK_TEXT(tls_at(&m, "203.0.113.9:443", "a.test"), "outbound|443||a.test");
            CHECK_TEXT(unknown_at(&m, "203.0.113.9:81", "c.test"), "8443||out.infra");
            CHECK_TEXT(unknown_at(&m, "203.0.113.9:80", "a.test"), "80||a.test");
        } else {
            CHECK_INT(str_eq(m.w.s->unknown->service, STR("infra/out.infra.svc.cluster.local")),
                      true);
        }
        mesh_done(&m);
    }
}

TEST(an_invisible_egress_proxy_causes_a_warning)
{
    struct mesh m;

    start(&m);
    mesh_sidecar(&m, "shop", "ns", PROXY("nobody"));
    mesh_run(&m);
    CHECK(mesh_warns(&m, "the egress proxy nobody.shop.svc.cluster.local is no service"));
    mesh_done(&m);
}

TEST(unknown_hosts_are_refused_at_known_addresses_too)
{
    struct mesh m;

    start(&m);
    mesh_apply(&m, "apiVersion: networking.istio.io/v1\nkind: ServiceEntry\nmetadata: {name: at, "
                   "namespace: shop}\n"
                   "spec:\n  hosts: [c.test]\n  addresses: [203.0.113.5]\n  resolution: STATIC\n  "
                   "endpoints: [{address: 203.0.113.5}]\n"
                   "  ports: [{number: 8080, name: http, protocol: HTTP}]\n");
    map_put(&m.subscriptions, STR("shop/c.test"), &m);
    mesh_policy(&m, POLICY("REGISTRY_ONLY"));
    mesh_run(&m);
    CHECK_TEXT(world_routes(&m.w, "203.0.113.5:8080", "c.test"), "8080||c.test");
    CHECK_TEXT(world_routes(&m.w, "203.0.113.5:8080", "d.test"),
               "BlackHoleCluster; method=CONNECT BlackHoleCluster");
    mesh_done(&m);
}
