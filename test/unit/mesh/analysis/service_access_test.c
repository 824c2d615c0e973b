/* Which policies reach a service, and which services are open. */
#include "mesh/analysis/service_access.h"

#include "test/unit/fixtures/sidecar_world.h"

#define POLICY_WITH(meta, spec)                                                                    \
    "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {" meta           \
    "}\nspec: {" spec "}\n"
#define POLICY(name, spec) POLICY_WITH("name: " name, spec)
#define FOR(service)       "targetRefs: [{kind: Service, name: " service "}]"
#define TRIAL              ", annotations: {istio.io/dry-run: \"true\"}"

/* web has two instances. The first is of version v1, and so is db. edge is a gateway. */
static struct access_mesh build(struct mesh *m, const char *documents)
{
    static struct label v1[] = {{STR_INIT("version"), STR_INIT("v1")},
                                {STR_INIT("tier"), STR_INIT("a")}},
                        v2[] = {{STR_INIT("tier"), STR_INIT("a")}};
    struct catalog_input in = {.trust_domain = STR("cluster.local"),
                               .domain = STR("cluster.local"),
                               .root_namespace = STR("istio-system"),
                               .vip = mesh_vip};

    mesh_init(m);
    mesh_apply(m, documents);
    mesh_service(m, "default", "web", "10.0.0.1", 80, "HTTP");
    mesh_service(m, "default", "web", "10.0.0.2", 80, "HTTP");
    mesh_service(m, "default", "db", "10.0.0.1", 5432, "TCP");
    mesh_service(m, "default", "edge", "10.0.0.3", 0, "");
    m->rows[0].service.labels = m->rows[2].service.labels = (struct labels){v1, COUNT(v1)};
    m->rows[1].service.labels = (struct labels){v2, COUNT(v2)};
    m->rows[3].service.is_gateway = true;
    in.objects = m->objects.items;
    in.object_count = m->objects.count;
    in.registered = m->rows;
    in.registered_count = m->row_count;
    catalog_init(&m->all);
    resources_init(&m->seen);
    catalog_build(&in, &m->all);
    return (struct access_mesh){&m->all, m->rows, m->row_count};
}

TEST(a_policy_is_a_services_own_only_if_it_reaches_nothing_else)
{
    static const struct {
        const char *policy;
        enum access_reach reach;
        bool has_allow;
    } rows[] = {
        {POLICY("p", FOR("web")), ACCESS_REACHES_OWN, true},
        {POLICY("p" TRIAL, FOR("web")), ACCESS_REACHES_OWN, false},
        {POLICY("p", FOR("db")), ACCESS_REACHES_NONE, false},
        {POLICY("p", ""), ACCESS_REACHES_SHARED, true},
        {POLICY("p, namespace: istio-system", ""), ACCESS_REACHES_SHARED, true},
        {POLICY("p, namespace: other", ""), ACCESS_REACHES_NONE, false},
        {POLICY("p", "selector: {matchLabels: {tier: a}}"), ACCESS_REACHES_SHARED, true},
        {POLICY("p", "selector: {matchLabels: {version: v1}}"), ACCESS_REACHES_PART, false},
        /* The second service has no instance yet. */
        {POLICY("p", "targetRefs: [{kind: Service, name: web}, {kind: Service, name: new}]"),
         ACCESS_REACHES_SHARED, true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct mesh m;
        const struct access_mesh all = build(&m, rows[i].policy);
        struct access_service web;

        CHECK(!access_find_service(&all, STR("other"), STR("web"), &m.w.arena, &web));
        CHECK(access_find_service(&all, STR("default"), STR("web"), &m.w.arena, &web));
        CHECK_INT(web.instance_count, 2);
        if (access_reach(&all, &web, m.objects.items[0]) != rows[i].reach ||
            access_has_allow(&all, &web) != rows[i].has_allow)
            fail_msg("%s", rows[i].policy);
        mesh_done(&m);
    }
}

TEST(a_service_is_open_if_another_has_a_policy_and_nothing_restricts_its_callers)
{
#define OF_DB        POLICY("db", FOR("db"))
#define DENIES(rule) POLICY("deny", "action: DENY, rules: [" rule "]")
    static const char *const rows[][2] = {
        {OF_DB, "default/web"},
        {OF_DB POLICY("web" TRIAL, FOR("web")), "default/web"},
        {OF_DB DENIES("{to: [{operation: {paths: [/admin]}}]}"), "default/web"},
        {POLICY("old", "selector: {matchLabels: {version: v1}}"), "default/web"},
        {OF_DB DENIES("{from: [{source: {notNamespaces: [default]}}]}"), ""},
        {OF_DB POLICY("web", FOR("web") ", rules: [{}]"), ""},
        {POLICY("all, namespace: istio-system", ""), ""},
        {POLICY("db" TRIAL, FOR("db")), ""},
        {POLICY("db", FOR("db") ", action: DENY, rules: [{}]"), ""},
        {POLICY("gone", FOR("gone")), ""},
        {OF_DB POLICY("a, namespace: istio-system", "selector: {matchLabels: {tier: a}}"), ""},
        {OF_DB POLICY("front",
                      FOR("front")) "---\napiVersion: v1\nkind: Service\nmetadata: {name: "
                                    "front}\nspec: {selector: {tier: a}, ports: [{port: 80}]}\n",
         ""},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct mesh m;
        const struct access_mesh all = build(&m, rows[i][0]);
        struct str *names;
        const size_t count = access_open_services(&all, &m.w.arena, &names);

        if (count > 1 || !str_eq(count ? names[0] : STR_NONE, str_from(rows[i][1])))
            fail_msg("%zu are open with %s", count, rows[i][0]);
        mesh_done(&m);
    }
}
