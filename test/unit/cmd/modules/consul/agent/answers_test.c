#include "cmd/modules/consul/agent/answers.h"

#include "mesh/format/json.h"
#include "test/unit/fixtures/listing_world.h"

static struct consul_query query(struct world *w, const char *path)
{
    struct consul_query q;
    struct err err;

    CHECK_INT(answers_read_query(str_from(path), STR("dc1"), &w->arena, &q, &err), 0);
    return q;
}

/* Return that member of each row of an answer, or all of it if `member` is NULL. */
static struct str shown(struct world *w, struct buf *json, const char *member)
{
    struct str text = arena_str(&w->arena, buf_str(json)), list = STR("");
    struct node *root;
    struct err err;

    buf_done(json);
    CHECK_INT(json_read(text, &w->arena, &root, &err), 0);
    for (const struct node *n = root->first; member && n; n = n->next)
        list = arena_printf(&w->arena, "%.*s%s%.*s", STR_ARG(list), list.n ? " " : "",
                            STR_ARG(node_text(n, member)));
    return member ? list : text;
}

TEST(each_route_selects_its_instances)
{
    static const struct {
        const char *path, *member, *want;
    } rows[] = {
        {"/v1/health/service/web", "Service.ID", "w1 w2 w3"},
        {"/v1/health/service/WEB?passing", "Service.ID", "w1"},
        {"/v1/health/service/web?passing=false&stale&near=_agent", "Node.Node", "a b c"},
        {"/v1/health/service/web?tag=v1&dc=dc1", "Service.Meta.k", "v"},
        {"/v1/health/service/web?tag=v2&tag=a%2Eb", "Service.Address", "10.0.9.2"},
        {"/v1/health/service/nobody", NULL, "[]"},
        {"/v1/catalog/service/web?passing", "ServicePort", "81 82 83"},
        {"/v1/catalog/service/db", "ServicePort", "5433"},
        {"/v1/catalog/service/nomad?tag=rpc", "Address", "10.0.0.1"},
        {"/v1/catalog/services", NULL,
         "{\"db\":[],\"nomad\":[\"rpc\"],\"web\":[\"V1\",\"v2\",\"a.b\"]}"},
        {"/v1/catalog/datacenters", NULL, "[\"dc1\"]"},
        {"/v1/catalog/nodes", "Node", "vm1 a b c"},
        {"/v1/catalog/node/a", "w1.Port", "81"},
        {"/v1/catalog/node/nobody", NULL, "null"},
        {"/v1/health/state/any", "CheckID",
         "serfHealth service:db serfHealth service:n service:w1 serfHealth service:w2 serfHealth "
         "service:w3"},
        {"/v1/health/checks/web", "Status", "passing warning critical"},
        {"/v1/health/state/critical", "ServiceID", "w3"},
        {"/v1/health/checks/web", "CheckID", "service:w1 service:w2 service:w3"},
        {"/v1/health/node/a", "CheckID", "serfHealth service:n service:w1"},
    };
    struct listings *all;
    struct world w;

    world_init(&w, NOTHING);
    add_fleet(&w);
    all = listings_of(&w);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct consul_query q = query(&w, rows[i].path);
        struct buf b;

        buf_init(&b, SIZE_MAX);
        CHECK_INT(answers_write(&q, NULL, &b), strstr(rows[i].path, "datacenters") != NULL);
        buf_clear(&b);
        CHECK(answers_write(&q, all, &b));
        CHECK_STR(shown(&w, &b, rows[i].member), rows[i].want);
    }
    part_unref(all);
    world_done(&w);
}

#define OWN(status) "{'ID':'w','Checks':[{'CheckID':'own','Status':'" status "'}]"

/* Clients judge an instance by its checks, so one of them must fail whenever weft withdraws it. */
TEST(the_checks_of_an_instance_add_up_to_its_status)
{
    static const struct {
        const char *consul, *withdrawn;
        bool is_lost;
        const char *critical;
    } rows[] = {
        {OWN("passing") "}", "", false, ""},
        {OWN("critical") "}", "check own is critical", false, "own"},
        {OWN("passing") "}", "", true, "serfHealth"},
        {OWN("passing") "}", WITHDRAWN_DRAINED, false, "_service_maintenance:w"},
        {OWN("passing") "}", "standby", false, "_service_maintenance:w"},
        {OWN("passing") ",'NodeMaintenance':'x'}", WITHDRAWN_DRAINED, false, "_node_maintenance"},
        {"{'ID':'w','Checks':[]}", WITHDRAWN_DRAINED, false, "_service_maintenance:w"},
        /* from an agent before 0.7 */
        {"{'ID':'w'}", "check own is critical", false, "service:w"},
        {"{'ID':'w'}", WITHDRAWN_DRAINED, false, "_service_maintenance:w service:w"},
        {"{'ID':'w','Checks':1}", "", true, "serfHealth service:w"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct consul_query q;
        struct registered *r;
        struct listings *all;
        struct world w;
        struct buf b;

        world_init(&w, NOTHING);
        r = by_consul(&w, "web", "a", "10.0.0.1", rows[i].consul);
        r->service.withdrawn = str_from(rows[i].withdrawn);
        r->is_last_resort = rows[i].is_lost;
        all = listings_of(&w);
        q = query(&w, "/v1/health/state/critical");
        buf_init(&b, SIZE_MAX);
        CHECK(answers_write(&q, all, &b));
        CHECK_STR(shown(&w, &b, "CheckID"), rows[i].critical);
        part_unref(all);
        world_done(&w);
    }
}

TEST(a_parameter_that_would_narrow_the_answer_is_refused)
{
    static const char *const refused[] = {
        "x?filter=a",   "x?ns=a",    "x?node-meta=a:b", "x?partition=a", "x?peer=a",    "x?dc=dc2",
        "x?%66ilter=a", "x?index=a", "x?index=-1",      "x?wait=5",      "x?passing=2", ""};
    struct consul_query q;
    struct arena a;
    struct err err;

    arena_init(&a);
    for (size_t i = 0; i < COUNT(refused); i++) {
        struct str path = arena_printf(&a, "/v1/health/service/%s", refused[i]);

        CHECK_INT(answers_read_query(path, STR("dc1"), &a, &q, &err), -1);
        CHECK_INT(err.code, ERR_INVALID);
    }
    CHECK_INT(answers_read_query(STR("/v1/kv/a"), STR("dc1"), &a, &q, &err), -1);
    CHECK_INT(err.code, ERR_MISSING);
    arena_done(&a);
}

#define ROW(id, node, address)                                                                     \
    "{\"ServiceID\":\"" id "\",\"Node\":\"" node "\",\"Address\":\"" address "\"}"

#define SAYING(id, status, output)                                                                 \
    "[{\"Node\":{\"Node\":\"a\"},\"Checks\":[{\"CheckID\":\"" id "\",\"Status\":\"" status         \
    "\",\"Output\":\"" output "\"}]}]"
#define HEALTH(id, status) SAYING(id, status, "it has run")

TEST(an_instance_that_both_catalogs_have_is_listed_once)
{
    static const struct {
        const char *path, *theirs, *ours, *member, *want;
    } rows[] = {
        {"/v1/catalog/service/x", "[" ROW("x", "old", "1") "]", "[" ROW("x", "new", "1") "]",
         "Node", "old"},
        {"/v1/catalog/service/x", "[" ROW("x", "a", "1") "]", "[" ROW("x", "a", "2") "]", "Address",
         "1"},
        {"/v1/catalog/service/x", "[" ROW("x", "a", "1") "]", "[" ROW("x", "b", "2") "]", "Node",
         "a b"},
        {"/v1/catalog/service/x", "[" ROW("x", "a", "1") "]", "[" ROW("y", "a", "1") "]",
         "ServiceID", "x y"},
        {"/v1/catalog/services", "{\"a\":[\"1\"]}", "{\"a\":[\"2\",\"1\"],\"b\":[]}", NULL,
         "{\"a\":[\"1\",\"2\"],\"b\":[]}"},
        {"/v1/catalog/node/a", "{\"Services\":{\"x\":{}}}", "{\"Services\":{\"y\":{}}}", NULL,
         "{\"Services\":{\"x\":{},\"y\":{}}}"},
        {"/v1/catalog/node/a", "null", "{\"Services\":{}}", NULL, "{\"Services\":{}}"},
        {"/v1/health/service/x?passing", HEALTH("disk", "passing"), HEALTH("x", "passing"),
         "Node.Node", "a"},
        {"/v1/health/service/x?passing", HEALTH("disk", "critical"), HEALTH("x", "passing"), NULL,
         "[]"},
        {"/v1/health/service/x?passing", HEALTH("disk", "passing"), HEALTH("x", "critical"), NULL,
         "[]"},
        {"/v1/health/service/x?passing", HEALTH("serfHealth", "critical"), HEALTH("x", "passing"),
         "Node.Node", "a"},
        {"/v1/health/service/x?passing", SAYING("up", "critical", "\",\"ServiceID\":\"x"),
         HEALTH("x", "passing"), "Node.Node", "a"},
        {"/v1/health/service/x?passing", SAYING("disk", "critical", ""), HEALTH("x", "passing"),
         NULL, "[]"},
        {"/v1/health/service/x?passing",
         SAYING("_service_maintenance:x", "critical", "\",\"ServiceID\":\"x"),
         HEALTH("x", "passing"), NULL, "[]"},
        {"/v1/catalog/service/x", "", "[]", NULL, NULL},
        {"/v1/catalog/service/x", "{}", "[]", NULL, NULL},
    };
    struct world w;

    world_init(&w, NOTHING);
    for (size_t i = 0; i < COUNT(rows); i++) {
        const struct consul_query q = query(&w, rows[i].path);
        struct buf b;

        buf_init(&b, SIZE_MAX);
        CHECK_INT(
            answers_merge(&q, str_from(rows[i].theirs), str_from(rows[i].ours), &b, &(bool){false}),
            rows[i].want != NULL);
        if (rows[i].want)
            CHECK_STR(shown(&w, &b, rows[i].member), rows[i].want);
    }
    world_done(&w);
}

#define DETAILED_CHECK                                                                             \
    "{\"CheckID\":\"a\",\"Status\":\"warning\",\"Output\":\"secret\",\"Notes\":\"secret\","        \
    "\"Definition\":{\"HTTP\":\"secret\"}}"

TEST(the_details_of_checks_can_be_hidden)
{
    static const char *const rows[][2] = {
        {"/v1/health/state/any", "[" DETAILED_CHECK "]"},
        {"/v1/health/service/web", "[{\"Checks\":[" DETAILED_CHECK "]}]"},
    };
    struct consul_query q;
    struct arena a;
    struct err err;
    struct buf b;

    arena_init(&a);
    for (size_t i = 0; i < 2 * COUNT(rows); i++) {
        CHECK_INT(answers_read_query(str_from(rows[i / 2][0]), STR("dc1"), &a, &q, &err), 0);
        q.hides_check_details = i % 2;
        buf_init(&b, ANSWER_BYTES_MAX);
        CHECK(answers_merge(&q, str_from(rows[i / 2][1]), STR("[]"), &b, &(bool){false}));
        CHECK(strstr(buf_cstr(&b), "warning"));
        CHECK_INT(!strstr(buf_cstr(&b), "secret"), q.hides_check_details);
        buf_done(&b);
    }
    arena_done(&a);
}
