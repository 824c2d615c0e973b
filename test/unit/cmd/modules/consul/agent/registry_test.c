/* Registrations by Consul's API: what is refused, and which services the others become. */
#include "cmd/agent/local/parts.h"
#include "cmd/modules/consul/agent/offer.h"

#include <stdlib.h>

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/schema/container_port.h"
#include "proxy/worker/owner.h"
#include "test/test.h"

#define OLD "0a1b2c3d-1111-2222-3333-444455556666"
#define NEW "ffffffff-1111-2222-3333-444455556666"
/* The beginning of a definition. The texts of these tests have ' for ". */
#define TASK(allocation, name, port)                                                               \
    "{'ID':'_nomad-task-" allocation "-" name "','Name':'" name "','Port':" #port

struct host {
    struct agent_state state;
    struct uplink uplink;
    struct probe_tools tools;
    struct consul_registry *registry;
    struct consul_offer *offer;
    struct arena arena;
    unsigned applied;
    char dir[32];
    struct err err;
};

static void on_event(struct agent *a, enum agent_event event)
{
    struct host *h = (struct host *)a;

    if (event == AGENT_SOURCE_CHANGED)
        h->applied +=
            consul_offer_update(h->offer, h->registry, &(struct agent_parts){.state = &h->state});
}

static void start_registry(struct host *h)
{
    struct findings f;

    findings_init(&f, &h->arena);
    CHECK_INT(services_read(h->dir, &h->state.settings, &h->state.self.address, &h->arena,
                            &h->state.local, &f),
              0);
    h->registry = consul_registry_new(&h->state);
    h->offer = consul_offer_new(&h->state);
    consul_offer_add(h->offer, h->registry, &(struct agent_parts){.state = &h->state});
    consul_registry_start(h->registry, &h->tools);
}

static void host_init(struct host *h)
{
    static const struct agent_hooks hooks = {.notify = on_event};
    static char ns[] = "apps", name[] = "node1";

    *h = (struct host){.dir = "/tmp/weft-consul-XXXXXX"};
    CHECK(mkdtemp(h->dir) != NULL);
    arena_init(&h->arena);
    h->state.owner = (struct agent *)h;
    h->state.hooks = &hooks;
    h->state.loop = h->tools.loop = loop_new(&h->err);
    h->state.files = state_dir_new(h->dir);
    h->state.uplink = &h->uplink;
    h->state.member = (struct agent_member){.ns = ns, .name = name};
    map_init(&h->state.refused);
    CHECK(addr_parse_ip(STR("127.0.0.5"), &h->state.self.address));
    CHECK_INT(agent_settings_read(h->dir, h->dir, "s", NULL, &h->state.settings, &h->err), 0);
    start_registry(h);
}

static void stop_registry(struct host *h)
{
    consul_registry_free(h->registry);
    consul_offer_free(h->offer);
}

static void host_done(struct host *h)
{
    stop_registry(h);
    loop_free(h->state.loop);
    state_dir_free(h->state.files);
    agent_settings_done(&h->state.settings);
    map_done(&h->state.refused);
    arena_done(&h->arena);
    CHECK_INT(file_remove_tree(h->dir, &h->err), 0);
}

static void pass(struct host *h, int64_t ms)
{
    loop_advance(h->state.loop, ms);
    loop_turn(h->state.loop, 0);
    while (consul_registry_is_busy(h->registry)) {
        loop_advance(h->state.loop, 50);
        loop_turn(h->state.loop, 0);
    }
}

static int try_register(struct host *h, const char *text)
{
    const size_t n = strlen(text);
    char *json = arena_alloc(&h->arena, n);
    struct service_definition s;
    struct node *root;

    for (size_t i = 0; i < n; i++)
        json[i] = (char)(text[i] == '\'' ? '"' : text[i]);
    CHECK_INT(json_read((struct str){json, n}, &h->arena, &root, &h->err), 0);
    if (service_definition_read(root, &h->arena, &s, &h->err) ||
        consul_offer_check(h->offer, h->registry, &s, &h->err))
        return -1;
    return consul_register(h->registry, &s, false, consul_offer_room(h->offer), &h->err);
}

static void add(struct host *h, const char *text)
{
    if (try_register(h, text))
        fail_msg("%s: %s", text, h->err.text);
    pass(h, 200);
}

static struct consul_instance *instance(const struct host *h, const char *id)
{
    struct consul_instance *x = consul_registry_find(h->registry, str_from(id));

    if (!x)
        abort();
    return x;
}

static void report(struct host *h, const char *id, enum consul_status status)
{
    consul_check_report(consul_registry_find_check(h->registry, str_from(id)), status, STR_NONE);
    pass(h, 200);
}

/* Each service as NAME:PORT, with '*' if it has callers; a listed one is in parentheses. */
static const char *summary(struct host *h)
{
    struct str text = STR("");

    for (size_t i = 0; i < h->state.local.service_count; i++) {
        const struct local_service *s = &h->state.local.services[i];

        text = arena_printf(&h->arena, "%.*s%.*s:%u%s ", STR_ARG(text), STR_ARG(s->name), s->port,
                            s->calls.is_set ? "*" : "");
    }
    for (size_t i = 0; i < h->state.listed_count; i++)
        text =
            arena_printf(&h->arena, "%.*s(%.*s) ", STR_ARG(text), STR_ARG(h->state.listed[i].name));
    return arena_str(&h->arena, str_trim(text)).p;
}

TEST(bad_definitions_are_refused_with_the_reason)
{
    static const struct {
        const char *text, *reason;
    } rows[] = {
        {"[]", "expected an object"},
        {"{}", "Name must be a DNS label"},
        {"{'Name':'a b'}", "Name must be a DNS label"},
        {"{'Name':'a','ID':'x\\ny'}", "control character"},
        {"{'Name':'a','Port':65536}", "Port must be a number"},
        {"{'Name':'a','Port':'80'}", "Port must be a number"},
        {"{'Name':'a','Tags':[1]}", "Tags must contain only strings"},
        {"{'Name':'a','TaggedAddresses':{'lan':'x'}}", "TaggedAddresses"},
        {"{'Name':'a','Colour':'red'}", "Colour is not supported"},
        {"{'Name':'a','Kind':'mesh-gateway'}", "without Connect"},
        {"{'Name':'a','Connect':{'Native':true}}", "without Connect"},
        {"{'Name':'a','connect':{'sidecar_service':{}}}", "without Connect"},
        {"{'Name':'a','Meta':{'weft_port':'1'}}", "meta key weft_port"},
        {"{'Name':'a','Meta':{'weft_service_port':'0'}}", "from 1 to 65535"},
        {"{'Name':'a','Meta':{'weft_protocol':'udp'}}", "must be a protocol"},
        {"{'Name':'a','Meta':{'weft_namespace':'a\\naccount = b'}}", "must be a DNS label"},
        {"{'Name':'a','Meta':{'weft_version':'1\\naccount = b'}}", "weft_version"},
        {"{'Name':'a','Meta':{'weft_label_weft/relay':'true'}}", "without '/'"},
        {"{'Name':'a','Check':{'Args':['true'],'Interval':'1s'}}", "runs no programs"},
        {"{'Name':'a','Check':{'DockerContainerID':'x'}}", "runs no programs"},
        {"{'Name':'a','Check':{'AliasService':'x'}}", "AliasService is not supported"},
        {"{'Name':'a','Check':{'HTTP':'http://a/','Method':'TRACE','Interval':'1s'}}",
         "Method must be"},
        {"{'Name':'a','Check':{'HTTP':'ftp://a/','Interval':'1s'}}", "http://"},
        {"{'Name':'a','Check':{'HTTP':'http://a/'}}", "needs an Interval"},
        {"{'Name':'a','Check':{'TCP':'a','Interval':'1s'}}", "needs a port"},
        {"{'Name':'a','Check':{'TCP':'a:1','TTL':'1s'}}", "exactly one"},
        {"{'Name':'a','Check':{'TTL':'soon'}}", "must be a duration"},
        {"{'Name':'a','Check':{'TTL':'1s','Status':'fine'}}", "Status must be"},
    };
    struct host h;

    host_init(&h);
    for (size_t i = 0; i < COUNT(rows); i++) {
        if (try_register(&h, rows[i].text) == 0 || !strstr(h.err.text, rows[i].reason))
            fail_msg("%s: %s", rows[i].text, h.err.text);
    }
    CHECK_INT(h.registry->count, 0);
    add(&h, "{'name':'a','Kind':'','Connect':{},'Proxy':null,'Check':{},'Checks':null}");
    host_done(&h);
}

TEST(each_instance_becomes_a_service_or_is_only_listed)
{
    static const struct {
        const char *first, *second, *services;
    } rows[] = {
        {"{'Name':'Web','Port':8080}", NULL, "web:8080"},
        {"{'Name':'web','Port':8080,'Address':'node1.example.com'}", NULL, "web:8080"},
        {"{'Name':'web','Port':8080,'Address':'192.0.2.1'}", NULL, "(web)"},
        {"{'Name':'web','Port':8080,'Address':'other.example.com'}", NULL, "(web)"},
        {"{'Name':'web','Port':8080,'Address':'127.0.0.1'}", NULL, "(web)"},
        {"{'Name':'web','Port':8080,'Address':'localhost'}", NULL, "(web)"},
        {"{'Name':'web'}", NULL, "(web)"},
        {"{'Name':'ssh','Port':22}", NULL, "(ssh)"},
        {"{'ID':'_nomad-client-x','Name':'nomad-client','Port':4646}", NULL, "(nomad-client)"},
        {"{'Name':'b','Port':81}", "{'Name':'a','Port':81}", "a:81 (b)"},
        {TASK(OLD, "job", 0) "}", NULL, "job:0*"},
        {TASK(OLD, "web", 8080) ",'Address':'192.0.2.1'}", NULL, "web:0*"},
        {TASK(OLD, "b", 20001) "}", TASK(OLD, "a", 20002) "}", "b:20001 a:20002*"},
        {TASK(OLD, "a", 20001) "}", TASK(OLD, "b", 20001) "}", "a:20001* (b)"},
        /* After a crash of Nomad, a former allocation is still registered. */
        {TASK(OLD, "a", 20001) "}", TASK(NEW, "b", 20001) "}", "a:0* b:20001*"},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct host h;

        host_init(&h);
        add(&h, rows[i].first);
        if (rows[i].second)
            add(&h, rows[i].second);
        CHECK_TEXT(summary(&h), rows[i].services);
        stop_registry(&h);
        start_registry(&h);
        CHECK_TEXT(summary(&h), rows[i].services);
        host_done(&h);
    }
}

TEST(a_task_has_the_same_labels_at_any_port_and_the_newest_protocol)
{
    const struct local_service *s;
    struct host h;

    host_init(&h);
    add(&h, TASK(OLD, "web", 20001) ",'Tags':['a'],'Meta':{'weft_protocol':'tcp'}}");
    add(&h, TASK(NEW, "web", 20002) ",'Tags':['b'],'Meta':{'weft_protocol':'HTTP'}}");
    s = h.state.local.services;
    CHECK_STR(s[0].ns, "apps");
    CHECK_STR(s[0].protocol, "http");
    CHECK_INT(s[0].service_port, 80);
    CHECK_INT(container_port_named(&s[0].labels, s[0].port), 80);
    CHECK_INT(container_port_named(&s[0].labels, 9090), 9090);
    CHECK(labels_match(&s[0].labels, &s[1].labels) && labels_match(&s[1].labels, &s[0].labels));
    CHECK(model_caller(s, 2, STR("apps")).service == NULL);
    host_done(&h);
}

TEST(a_name_with_several_dynamic_ports_means_one_of_them)
{
    struct host h;

    host_init(&h);
    add(&h, "{'ID':'_nomad-task-" OLD "-web-metrics','Name':'web','Port':20001}");
    add(&h, "{'ID':'_nomad-task-" OLD "-web-http','Name':'web','Port':20002}");
    add(&h, "{'ID':'_nomad-task-" OLD "-web-admin','Name':'web','Port':20003}");
    CHECK_INT(h.state.local.services[0].service_port, 82);
    CHECK_INT(h.state.local.services[1].service_port, 80);
    CHECK_INT(h.state.local.services[2].service_port, 81);
    host_done(&h);
}

TEST(the_pattern_of_an_allocation_names_only_its_groups)
{
    const struct str pattern = STR(OLD ".*.scope docker-0123456789ab*.scope");

    CHECK(owner_names_unit(pattern, STR(OLD ".server.scope")));
    CHECK(owner_names_unit(pattern, STR("docker-0123456789abcdef.scope")));
    CHECK(!owner_names_unit(pattern, STR(NEW ".server.scope")));
    CHECK(!owner_names_unit(pattern, STR(OLD ".server.service")));
    CHECK(!owner_names_unit(pattern, STR(OLD ".scope")));
}

TEST(an_instance_serves_while_no_check_is_critical)
{
    const struct local_service *s;
    struct host h;

    host_init(&h);
    add(&h, "{'Name':'db','Port':81,'Checks':[{'TTL':'10s'},{'TTL':'1h','Status':'passing'}]}");
    s = h.state.local.services;
    CHECK_STR(s->withdrawn, WITHDRAWN_UNCHECKED);
    report(&h, "service:db:1", CONSUL_WARNING);
    CHECK_STR(s->withdrawn, "");
    CHECK(strstr(str_cstr(s->consul), "warning"));
    add(&h, "{'Name':'db','Port':81}"); /* the checks stay */
    pass(&h, 10000);
    pass(&h, 200);
    CHECK_STR(s->withdrawn, "check service:db:1 is critical");
    report(&h, "service:db:1", CONSUL_PASSING);
    stop_registry(&h);
    start_registry(&h);
    s = h.state.local.services;
    CHECK_STR(s->withdrawn, "");
    consul_set_maintenance(instance(&h, "db"), true, STR_NONE);
    pass(&h, 200);
    CHECK_STR(s->withdrawn, WITHDRAWN_DRAINED);
    CHECK_INT(h.applied, 1); /* health compiles nothing */
    host_done(&h);
}

TEST(a_service_that_stays_critical_is_deregistered_on_request)
{
    struct host h;

    host_init(&h);
    add(&h, "{'Name':'db','Check':{'TTL':'1s','DeregisterCriticalServiceAfter':'2m'}}");
    pass(&h, 110000);
    CHECK_INT(h.registry->count, 1);
    pass(&h, 10000);
    CHECK_INT(h.registry->count, 0);
    host_done(&h);
}

TEST(a_leaving_instance_keeps_its_port_until_another_takes_it)
{
    struct host h;

    host_init(&h);
    add(&h, TASK(OLD, "web", 20001) "}");
    consul_deregister(instance(&h, "_nomad-task-" OLD "-web"));
    pass(&h, 200);
    CHECK_TEXT(summary(&h), "web:20001*");
    CHECK_STR(h.state.local.services[0].withdrawn, WITHDRAWN_DEREGISTERED);
    stop_registry(&h);
    start_registry(&h);
    CHECK_STR(h.state.local.services[0].withdrawn, WITHDRAWN_DEREGISTERED);
    add(&h, TASK(NEW, "shop", 20001) "}");
    CHECK_TEXT(summary(&h), "shop:20001*");
    host_done(&h);
}

TEST(deregistering_a_refused_service_opens_its_port_at_once)
{
    struct host h;

    host_init(&h);
    add(&h, "{'Name':'web','Port':81}");
    add(&h, "{'Name':'db','Port':82}");
    map_put(&h.state.refused, STR("apps/web"), &h);
    consul_deregister(instance(&h, "web"));
    consul_deregister(instance(&h, "db"));
    pass(&h, 1);
    CHECK_TEXT(summary(&h), "db:82");
    host_done(&h);
}

TEST(a_leaving_instance_ends_in_time)
{
    struct host h;

    host_init(&h);
    add(&h, TASK(OLD, "web", 20001) "}");
    add(&h, TASK(NEW, "job", 0) "}");
    instance(&h, "_nomad-task-" OLD "-web")->closed_ms = loop_wall_ms(h.state.loop);
    consul_deregister(instance(&h, "_nomad-task-" OLD "-web"));
    consul_deregister(instance(&h, "_nomad-task-" NEW "-job"));
    pass(&h, LEAVING_CLOSED_MS - 2000);
    CHECK_TEXT(summary(&h), "web:20001* job:0*");
    pass(&h, 2000);
    pass(&h, 200);
    CHECK_TEXT(summary(&h), "job:0*");
    pass(&h, LEAVING_MAX_MS);
    pass(&h, 200);
    stop_registry(&h);
    start_registry(&h);
    CHECK_TEXT(summary(&h), "");
    host_done(&h);
}

TEST(registrations_are_gathered_and_limited)
{
    struct host h;

    host_init(&h);
    for (unsigned i = 0; i < LIMIT_SERVICES_PER_HOST; i++)
        CHECK_INT(try_register(&h, arena_printf(&h.arena, "{'Name':'s%u'}", i).p), 0);
    pass(&h, 200);
    CHECK_INT(h.applied, 1);
    CHECK_INT(h.state.listed_count, LIMIT_SERVICES_PER_HOST);
    CHECK_INT(try_register(&h, "{'Name':'more'}"), -1);
    CHECK_INT(h.err.code, ERR_LIMIT);
    add(&h, "{'Name':'s1','Tags':['new']}");
    host_done(&h);
}

TEST(registrations_stay_within_what_a_server_takes)
{
    struct host h;
    unsigned n = 0;

    host_init(&h);
    while (try_register(&h, arena_printf(&h.arena, "{'Name':'s%u','Tags':['%15000d']}", n, 0).p) ==
           0)
        n++;
    CHECK_INT(n, LIMIT_CONSUL_HOST_BYTES / 15200);
    host_done(&h);
}

TEST(checks_are_listed_one_by_one_only_within_what_a_server_takes)
{
    const unsigned count = 2 * LIMIT_CONSUL_HOST_BYTES / 15000;
    size_t bytes = 0;
    struct host h;

    host_init(&h);
    for (unsigned n = 0; n < count; n++) {
        const struct str text =
            arena_printf(&h.arena, "{'Name':'s%u','Check':{'TTL':'1h','Notes':'%15000d'}}", n, 0);

        add(&h, text.p);
        if (n == 0)
            CHECK(str_contains(h.state.listed[0].consul, "\"CheckID\":\"service:s0\""));
    }
    CHECK_INT(h.state.listed_count, count);
    for (size_t i = 0; i < count; i++)
        bytes += h.state.listed[i].consul.n;
    CHECK(bytes <= LIMIT_CONSUL_HOST_BYTES);
    host_done(&h);
}

TEST(an_instance_is_accepted_only_by_an_answer_to_its_offer)
{
    struct host h;

    host_init(&h);
    h.uplink.offers_sent = h.uplink.offers_answered = 3;
    add(&h, "{'Name':'web','Port':81}");
    CHECK(!instance(&h, "web")->is_accepted);
    h.uplink.offers_sent = h.uplink.offers_answered = 4;
    map_put(&h.state.refused, STR("apps/web"), &h);
    consul_offer_note_accepted(h.offer, h.registry);
    CHECK(!instance(&h, "web")->is_accepted);
    map_done(&h.state.refused);
    consul_offer_note_accepted(h.offer, h.registry);
    stop_registry(&h);
    start_registry(&h);
    CHECK(instance(&h, "web")->is_accepted);
    host_done(&h);
}
