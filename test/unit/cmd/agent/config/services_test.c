/* services.d/NAME.ini: what is taken, and what every mistake is answered with. */
#include "cmd/agent/config/services.h"
#include "mesh/os/file.h"
#include "mesh/schema/health_check.h"
#include "mesh/schema/role.h"
#include "test/test.h"

#include <unistd.h>

struct reading {
    char dir[64];
    struct agent_settings settings;
    struct addr host;
    struct arena arena;
    struct findings f;
    struct local_service *services;
    size_t count;
    struct local_set local;
    int rc;
};

static void write_file(const struct reading *x, const char *name, const char *text)
{
    char path[256];
    struct err err;

    (void)snprintf(path, sizeof(path), "%s/services.d/%s", x->dir, name);
    CHECK_INT(file_write(path, str_from(text), 0600, &err), 0);
}

static void reading_init(struct reading *x)
{
    char path[256];
    struct err err;

    memset(x, 0, sizeof(*x));
    (void)snprintf(x->dir, sizeof(x->dir), "/tmp/weft-services.XXXXXX");
    CHECK(mkdtemp(x->dir));
    (void)snprintf(path, sizeof(path), "%s/services.d", x->dir);
    CHECK_INT(file_mkdirs(path, 0700, &err), 0);
    CHECK_INT(agent_settings_read(x->dir, x->dir, "s", NULL, &x->settings, &err), 0);
    CHECK(addr_parse_ip(STR("10.0.0.5"), &x->host));
    arena_init(&x->arena);
    findings_init(&x->f, &x->arena);
}

static void read_all(struct reading *x)
{
    x->rc =
        services_read(x->dir, &x->settings, &x->host, &x->arena, &x->local, &x->f);
    x->services = x->local.services;
    x->count = x->local.service_count;
    CHECK_INT(x->rc, x->f.errors ? -1 : 0);
}

static void reading_done(struct reading *x)
{
    char command[256];

    (void)snprintf(command, sizeof(command), "rm -r '%s'", x->dir);
    CHECK_INT(system(command), 0);
    agent_settings_done(&x->settings);
    arena_done(&x->arena);
}

/* The text of a.ini is refused, first with this code and line and a text that holds the words. */
static void check_refused(const char *text, enum finding_code code, unsigned line,
                          const char *words)
{
    struct reading x;
    size_t at;
    struct buf b;

    reading_init(&x);
    write_file(&x, "a.ini", text);
    read_all(&x);
    CHECK(x.f.first);
    buf_init(&b, 4096);
    finding_print(x.f.first, &b);
    if (x.f.first->line != line || !str_find(x.f.first->detail, str_from(words), &at))
        print_error("%.*s\n", STR_ARG(buf_str(&b)));
    CHECK_INT(x.rc, -1);
    CHECK_INT(x.f.first->code, code);
    CHECK_INT(x.f.first->line, line);
    CHECK(str_ends(x.f.first->file, STR("/services.d/a.ini")));
    CHECK(str_find(x.f.first->detail, str_from(words), &at));
    buf_done(&b);
    reading_done(&x);
}

/* One mistake, told once, with the beginning of its hint. */
static void check_alone(const char *text, const char *hint)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini", text);
    read_all(&x);
    CHECK_INT(x.f.errors, 1);
    CHECK(str_starts(x.f.first->hint, str_from(hint)));
    reading_done(&x);
}

static void check_app(const struct local_service *s, const char *want)
{
    char text[ADDR_TEXT_MAX];

    CHECK_TEXT(addr_format(&s->app, text), want);
}

TEST(a_port_is_enough)
{
    struct reading x;
    const struct local_service *s;

    reading_init(&x);
    write_file(&x, "a.ini", "[service reviews]\nport = 9080\n");
    read_all(&x);
    CHECK_INT(x.count, 1);
    s = &x.services[0];
    CHECK_STR(s->name, "reviews");
    CHECK_STR(s->ns, "default");
    CHECK_STR(s->account, "reviews");
    CHECK_INT(s->port, 9080);
    CHECK_INT(s->service_port, 9080);
    CHECK_STR(s->protocol, "");
    CHECK_INT(s->labels.count, 1);
    CHECK_STR(labels_get(&s->labels, STR("app")), "reviews");
    check_app(s, "10.0.0.5:9080");
    CHECK(!s->is_gateway);
    reading_done(&x);
}

static void check_listen(const char *keys, const char *listen, const char *app, uint16_t service_port)
{
    char text[ADDR_TEXT_MAX];
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini", keys);
    read_all(&x);
    CHECK_INT(x.count, 1);
    CHECK_TEXT(addr_format(&x.services[0].listen, text), listen);
    CHECK_INT(x.services[0].port, x.services[0].listen.port); /* what peers dial */
    CHECK_INT(x.services[0].service_port, service_port);
    check_app(&x.services[0], app);
    reading_done(&x);
}

TEST(an_explicit_listener_stands_in_front_of_the_application)
{
    check_listen("[service a]\nlisten = 10.0.0.5:8080\n", "10.0.0.5:8080", "127.0.0.1:8080", 8080);
    check_listen("[service a]\nlisten = 10.0.0.5:8080\nport = 8081\n", "10.0.0.5:8080", "127.0.0.1:8081", 8080);
    check_listen("[service a]\nlisten = 0.0.0.0:8080\nport = 8081\naddress = 10.0.0.5\nservice_port = 80\n",
                 "0.0.0.0:8080", "10.0.0.5:8081", 80);
}

TEST(listeners_for_callers_of_this_host_are_read)
{
    char text[ADDR_TEXT_MAX];
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini",
               "[listener web]\nbind = 127.0.0.1:9080\nservice = web.shop:8080\n"
               "[listener short]\nbind = [::1]:9080\nservice = web\n[listener all]\nbind = 127.0.0.1:80\nprotocol = http\n");
    read_all(&x);
    CHECK_INT(x.local.listener_count, 3);
    CHECK_INT(x.count, 0);
    CHECK_STR(x.local.listeners[0].service, "web.shop");
    CHECK_INT(x.local.listeners[0].port, 8080);
    CHECK_INT(x.local.listeners[1].port, 0);
    CHECK_TEXT(addr_format(&x.local.listeners[1].bind, text), "[::1]:9080");
    CHECK_STR(x.local.listeners[2].service, "");
    reading_done(&x);
}

TEST(mistakes_of_explicit_listeners_are_told)
{
    static const struct {
        const char *text;
        enum finding_code code;
        unsigned line;
        const char *words;
    } rows[] = {
        {"[service a]\nlisten = 8080\n", FIND_VALUE, 2, "IP:PORT"},
        {"[service a]\nlisten = 127.0.0.1:8080\nport = 8081\n", FIND_VALUE, 2, "loopback"},
        {"[service a]\nlisten = 10.0.0.5:8080\naddress = 10.0.0.5\n", FIND_CONFLICT, 2, "own address"},
        {"[service a]\nlisten = 0.0.0.0:8080\n", FIND_CONFLICT, 2, "own address"},
        {"[service a]\nlisten = 10.0.0.5:22\nport = 8081\n", FIND_VALUE, 2, "SSH"},
        {"[service a]\nport = 8080\n[service b]\nlisten = 10.0.0.5:8080\nport = 8081\n", FIND_CONFLICT, 4, "a is at this"},
        {"[gateway a]\nlisten = 10.0.0.5:8080\n", FIND_UNKNOWN_FIELD, 2, "listen"},
        {"[listener a]\nservice = web\n", FIND_REQUIRED, 1, "bind is required"},
        {"[listener a]\nbind = 127.0.0.1:0\n", FIND_VALUE, 2, "IP:PORT"},
        {"[listener a]\nbind = 127.0.0.1:1\nservice = web:http\n", FIND_VALUE, 3, "port"},
        {"[listener a]\nbind = 127.0.0.1:1\nservice = a b\n", FIND_VALUE, 3, "service"},
        {"[listener a]\nbind = 127.0.0.1:1\nprotocol = tcp\n", FIND_VALUE, 3, "Host"},
        {"[listener a]\nbind = 127.0.0.1:1\nservice = web\nprotocol = http\n", FIND_VALUE, 4, "the service says"},
        {"[listener a]\nbind = 127.0.0.1:1\nport = 2\n", FIND_UNKNOWN_FIELD, 3, "port"},
        {"[listener a]\nbind = 127.0.0.1:15020\n", FIND_CONFLICT, 2, "agent itself"},
        {"[listener a]\nbind = 127.0.0.1:1\n[listener b]\nbind = 127.0.0.1:1\n", FIND_CONFLICT, 4, "a has this"},
        {"[listener a]\nbind = 127.0.0.1:1\n[listener b]\nbind = 0.0.0.0:1\n", FIND_CONFLICT, 4, "a has this"},
        {"[listener a]\nbind = 127.0.0.1:1\n[listener a]\nbind = 127.0.0.1:2\n", FIND_DUPLICATE, 3, "twice"},
    };

    for (size_t i = 0; i < COUNT(rows); i++)
        check_refused(rows[i].text, rows[i].code, rows[i].line, rows[i].words);
}

TEST(every_key_is_taken)
{
    struct reading x;
    const struct local_service *s;

    reading_init(&x);
    write_file(&x, "a.ini",
               "[service reviews]\nport = 9080\nservice_port = 80\nprotocol = HTTP\nversion = v2\n"
               "label.tier = backend\nlabel.app = shop\naddress = 127.0.0.1\nnamespace = shop\n"
               "account = bookinfo\n");
    read_all(&x);
    CHECK_INT(x.count, 1);
    s = &x.services[0];
    CHECK_INT(s->service_port, 80);
    CHECK_STR(s->protocol, "http");
    CHECK_STR(labels_get(&s->labels, STR("version")), "v2");
    CHECK_STR(labels_get(&s->labels, STR("tier")), "backend");
    CHECK_STR(labels_get(&s->labels, STR("app")), "shop");
    CHECK_INT(s->labels.count, 3);
    check_app(s, "127.0.0.1:9080");
    CHECK_STR(s->ns, "shop");
    CHECK_STR(s->account, "bookinfo");
    reading_done(&x);
}

TEST(a_gateway_needs_no_port)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini", "[gateway edge]\nlabel.istio = ingressgateway\n");
    read_all(&x);
    CHECK_INT(x.count, 1);
    CHECK(x.services[0].is_gateway);
    CHECK_STR(labels_get(&x.services[0].labels, STR("istio")), "ingressgateway");
    CHECK_STR(labels_get(&x.services[0].labels, STR("gateway.networking.k8s.io/gateway-name")), "edge");
    reading_done(&x);
}

TEST(files_are_read_in_order_and_only_ini_ones)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "b.ini", "[service two]\nport = 2\n[service three]\nport = 3\n");
    write_file(&x, "a.ini", "[service one]\nport = 1\n");
    write_file(&x, "c.ini.bak", "nonsense");
    read_all(&x);
    CHECK_INT(x.count, 3);
    CHECK_STR(x.services[0].name, "one");
    CHECK_STR(x.services[1].name, "two");
    CHECK_STR(x.services[2].name, "three");
    reading_done(&x);
}

TEST(no_folder_and_no_file_are_no_services)
{
    struct reading x;
    char path[256];

    reading_init(&x);
    read_all(&x);
    CHECK_INT(x.count, 0);
    (void)snprintf(path, sizeof(path), "%s/services.d", x.dir);
    CHECK_INT(rmdir(path), 0);
    read_all(&x);
    CHECK_INT(x.count, 0);
    CHECK_INT(x.rc, 0);
    reading_done(&x);
}

TEST(every_mistake_names_its_file_and_line)
{
    check_refused("[service a]\nport = http\n", FIND_TYPE, 2, "whole number");
    check_refused("[service a]\nport = 0\n", FIND_VALUE, 2, "from 1 to 65535");
    check_refused("[service a]\nport = 65536\n", FIND_VALUE, 2, "from 1 to 65535");
    check_refused("[service a]\nport = 1\nservice_port = -1\n", FIND_VALUE, 3, "from 1 to 65535");
    check_refused("\n[service a]\n", FIND_REQUIRED, 2, "port is required");
    check_refused("[service a]\nport = 1\nprotocol = HTTP/2!\n", FIND_VALUE, 3, "protocol");
    check_refused("[service a]\nport = 1\naddress = db.test\n", FIND_VALUE, 3, "not an IP");
    check_refused("[service a]\nport = 1\nnamespace = A_B\n", FIND_VALUE, 3, "not a DNS label");
    check_refused("[service a]\nport = 1\naccount = a/b\n", FIND_VALUE, 3, "not a DNS label");
    check_refused("[service A_B]\nport = 1\n", FIND_VALUE, 1, "not a service name");
    check_refused("[service]\nport = 1\n", FIND_VALUE, 1, "needs a name");
    check_refused("[service a]\nport = 1\nprot = http\n", FIND_UNKNOWN_FIELD, 3, "unknown field");
    check_refused("[gateway a]\nport = 1\n", FIND_UNKNOWN_FIELD, 2, "unknown field");
    check_refused("[service a]\nport = 1\nport = 2\n", FIND_DUPLICATE_KEY, 3, "given twice");
    check_refused("[service a]\nport = 1\nversion = 1\nlabel.version = 2\n", FIND_DUPLICATE_KEY, 3,
                  "same label");
    check_refused("[sevice a]\nport = 1\n", FIND_UNKNOWN_FIELD, 1, "unknown section");
    check_refused("[service a]\nport = 22\n", FIND_VALUE, 2, "never captured");
    check_refused("[service a]\nport = 1\nversion = a b\n", FIND_VALUE, 3, "label");
    check_refused("[service a]\nport = 1\nlabel.a/b/c = x\n", FIND_VALUE, 3, "label");
    check_refused("port = 1\n", FIND_PARSE, 1, "section");
    check_alone("[service a]\nportt = 1\n", "did you mean \"port\"?");
    check_alone("[service a]\nport = 1\nbind = 2\n", "there is port, service_port, protocol");
    check_alone("[service a]\nport = many\n", "");
    check_alone("[service a]\nlisten = 1.2.3.4\n", "");
}

TEST(a_protocol_that_nobody_knows_or_that_the_mesh_cannot_carry_is_refused)
{
    check_refused("[service a]\nport = 1\nprotocol = htpp\n", FIND_VALUE, 3, "htpp");
    check_refused("[service a]\nport = 1\nprotocol = udp\n", FIND_UNSUPPORTED, 3, "TCP only");
}

TEST(callers_are_named_by_user_unit_and_address)
{
    struct reading x;
    const struct caller_key *k;

    reading_init(&x);
    write_file(&x, "a.ini", "[service a]\nport = 1\nrun_as = root\n[service b]\nport = 2\nrun_as = 4711\ncontainers = 172.20.0.5, 172.21.0.0/24\n"
                            "[service c]\nport = 3\n[service d]\nrun_as = 4712\n");
    read_all(&x);
    CHECK_INT(x.count, 4);
    k = &x.services[0].calls;
    CHECK(k->is_set && k->has_user);
    CHECK_INT(k->user, 0);
    k = &x.services[1].calls;
    CHECK_INT(k->user, 4711); /* a number needs no account */
    CHECK_INT(k->container_count, 2);
    CHECK_INT(k->containers[0].bits, 32);
    CHECK_INT(k->containers[1].bits, 24);
    CHECK(!x.services[2].calls.is_set);
    CHECK_INT(x.services[3].port, 0); /* it only calls */
    CHECK(x.services[3].is_gateway && x.services[3].calls.is_set);
    reading_done(&x);
}

TEST(callers_that_are_not_known_or_are_another_services_are_refused)
{
    check_refused("[service a]\nport = 1\nrun_as = no-such-user\n", FIND_REFERENCE, 3, "no user \"no-such-user\"");
    check_refused("[service a]\nport = 1\nunit = no-such-unit\n", FIND_REFERENCE, 3, "no unit no-such-unit.service");
    check_refused("[service a]\nport = 1\nunit = a/b\n", FIND_VALUE, 3, "not the name of a unit");
    check_refused("[service a]\nport = 1\ncontainers = 172.20.0.0/24, 172.20.0.300\n", FIND_VALUE, 3, "\"172.20.0.300\" is not the name of a container, an address");
    check_refused("[service a]\ncontainers = shop\n[service b]\ncontainers = db, shop\n", FIND_CONFLICT, 4, "are service a already");
    check_refused("[service a]\nport = 1\nrun_as = root\n[service b]\nport = 2\nrun_as = 0\n", FIND_CONFLICT, 6, "service a already");
    check_refused("[service a]\nport = 1\ncontainers = 10.0.0.0/8\n[service b]\nport = 2\ncontainers = 1.1.1.1,10.0.0.0/8\n", FIND_CONFLICT, 6,
                  "service a already");
    check_refused("[gateway a]\nrun_as = root\n", FIND_UNKNOWN_FIELD, 2, "unknown field");
}

TEST(the_agents_own_ports_are_not_a_services)
{
    static const char *const own[] = {"15001", "15006", "15000", "15020", "15021", "15053"};

    for (size_t i = 0; i < COUNT(own); i++) {
        char text[100];

        (void)snprintf(text, sizeof(text), "[service a]\nport = %s\n", own[i]);
        check_refused(text, FIND_CONFLICT, 2, "belongs to the agent");
    }
}

TEST(two_services_share_neither_name_nor_port)
{
    check_refused("[service a]\nport = 1\n[service a]\nport = 2\n", FIND_DUPLICATE, 3,
                  "defined twice");
    check_refused("[service a]\nport = 1\n[service b]\nport = 1\n", FIND_CONFLICT, 4,
                  "another service's already");
}

TEST(one_name_in_two_namespaces_is_two_services)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini", "[service a]\nport = 1\n[service a]\nport = 2\nnamespace = shop\n");
    read_all(&x);
    CHECK_INT(x.count, 2);
    reading_done(&x);
}

TEST(several_instances_of_a_service_differ_by_name_and_port)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini",
               "[service a]\nport = 1\n"
               "[service a]\nport = 2\nservice_port = 1\ninstance = b\nweight = 3\nlocality = eu/north\n");
    read_all(&x);
    CHECK_INT(x.count, 2);
    CHECK_STR(x.services[1].instance, "b");
    CHECK_INT(x.services[1].service_port, 1);
    CHECK_INT(x.services[1].weight, 3);
    CHECK_STR(x.services[1].locality, "eu/north");
    reading_done(&x);
    check_refused("[service a]\nport = 1\ninstance = b\n[service a]\nport = 2\ninstance = b\n", FIND_DUPLICATE, 4, "set `instance` to a name");
    check_refused("[service a]\nport = 1\ninstance = b\n[service a]\nport = 1\ninstance = c\n", FIND_CONFLICT, 5, "another service's already");
}

TEST(instances_must_declare_the_same_protocol_for_a_port)
{
    struct reading x;

    check_refused("[service a]\nport = 1\nprotocol = http\n"
                  "[service a]\nport = 2\nservice_port = 1\ninstance = b\nprotocol = tcp\n",
                  FIND_CONFLICT, 8, "the same protocol");
    check_refused("[service a]\nport = 1\nprotocol = http\n"
                  "[service a]\nport = 2\nservice_port = 1\ninstance = b\n",
                  FIND_CONFLICT, 4, "the same protocol");
    reading_init(&x);
    write_file(&x, "a.ini",
               "[service a]\nport = 1\nprotocol = http\n"
               "[service a]\nport = 2\nservice_port = 1\ninstance = b\nprotocol = HTTP\n"
               "[service a]\nport = 3\ninstance = c\nprotocol = tcp\n"
               "[service a]\nport = 4\nservice_port = 1\nnamespace = shop\n");
    read_all(&x);
    CHECK_INT(x.count, 4);
    reading_done(&x);
}

TEST(a_health_check_has_times_and_thresholds)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini", "[service a]\nport = 1\ncheck = http /well\ncheck_interval = 5s\ncheck_failures = 3\n[service b]\nport = 2\n");
    read_all(&x);
    CHECK_INT(x.count, 2);
    CHECK_INT(x.services[0].check->kind, CHECK_HTTP);
    CHECK_INT(x.services[0].check->interval_ms, 5000);
    CHECK_INT(x.services[0].check->timeout_ms, 1000);
    CHECK_INT(x.services[0].check->failures, 3);
    CHECK_INT(x.services[0].check->successes, 1);
    CHECK(!x.services[1].check);
    reading_done(&x);
}

TEST(a_health_check_that_nobody_can_make_is_refused)
{
    check_refused("[service a]\nport = 1\ncheck = /\n", FIND_VALUE, 3, "is no health check");
    check_refused("[service a]\nport = 1\ncheck = exec /bin/true\n", FIND_VALUE, 3, "exec_checks = on");
    check_refused("[service a]\nport = 1\ncheck_timeout = 2s\n", FIND_CONFLICT, 3, "without check");
    check_refused("[service a]\nport = 1\ncheck_closes_connections = true\n", FIND_CONFLICT, 3, "without check");
    check_refused("[service a]\nport = 1\ncheck = heartbeat 9s\ncheck_failures = 2\n", FIND_CONFLICT, 4, "heartbeat");
}

#define PRIMARY "[service rw]\nport = 1\ncheck = http /primary\ncheck_role = exclusive\n"
#define REPLICA "[service ro]\nport = 1\ncheck = http /replica\n"

TEST(the_names_of_a_port_get_one_account_in_any_order)
{
    static const char *const rows[][2] = {
        {PRIMARY REPLICA, "rw"}, {REPLICA PRIMARY, "rw"}, {PRIMARY REPLICA "account = db\n", "db"},
        {"[service s]\nport = 1\ncheck = tcp\n" REPLICA, "ro"}};

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct reading x;

        reading_init(&x);
        write_file(&x, "a.ini", rows[i][0]);
        read_all(&x);
        CHECK_INT(x.count, 2);
        for (size_t k = 0; k < x.count; k++)
            CHECK(str_eq(x.services[k].account, str_from(rows[i][1])) && role_is_set(&x.services[k].labels));
        CHECK(model_caller(x.services, x.count, STR_NONE).service);
        reading_done(&x);
    }
}

TEST(names_that_cannot_share_a_port_are_refused)
{
    check_refused(PRIMARY "[service b]\nport = 1\n", FIND_CONFLICT, 6, "a different check");
    check_refused(PRIMARY "[service b]\nport = 1\ncheck = http /primary\n", FIND_CONFLICT, 6, "a different check");
    check_refused(PRIMARY REPLICA "namespace = x\n", FIND_CONFLICT, 6, "one namespace");
    check_refused(PRIMARY REPLICA "protocol = tcp\n", FIND_CONFLICT, 6, "the same protocol");
    check_refused(PRIMARY "account = a\n" REPLICA "account = b\n", FIND_CONFLICT, 7, "the same account");
    check_refused(PRIMARY "check_closes_connections = false\n", FIND_CONFLICT, 5, "always closes");
    check_refused("[service a]\nport = 1\ncheck_role = shared\n", FIND_CONFLICT, 3, "without check");
}

TEST(all_mistakes_are_told_at_once)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini", "[service a]\nport = x\nprot = http\n");
    write_file(&x, "b.ini", "[service b]\naddress = y\nport = 3\n");
    read_all(&x);
    CHECK_INT(x.f.errors, 3); /* two keys, the address */
    reading_done(&x);
}

TEST(more_services_than_a_host_may_have_are_refused)
{
    struct reading x;
    struct buf b;
    char *text;

    reading_init(&x);
    buf_init(&b, 1 << 20);
    for (int i = 1; i <= 257; i++)
        buf_printf(&b, "[service s%d]\nport = %d\n", i, 1000 + i);
    text = buf_steal(&b);
    write_file(&x, "a.ini", text);
    free(text);
    read_all(&x);
    CHECK_INT(x.count, 256);
    CHECK_INT(x.f.errors, 1);
    CHECK_INT(x.f.first->code, FIND_LIMIT);
    CHECK_INT(x.f.first->line, 513);
    reading_done(&x);
}

/* ---- jwt.NAME and workload_api ---- */

#define ORDERS "[service orders]\nrun_as = 52001\n"
#define FIRST  "[service orders]\nport = 81\ninstance = a\nrun_as = 52001\njwt.a = a\n"
#define SECOND "[service orders]\nport = 82\ninstance = b\n"

TEST(audiences_are_taken_as_they_are_written)
{
    struct reading x;

    reading_init(&x);
    write_file(&x, "a.ini",
               ORDERS "jwt.gcp = //iam.googleapis.com/projects/1\njwt.n = 1234\n"
                      "jwt.entra = api://AzureADTokenExchange\nworkload_api = true\n"
                      "containers = 172.20.0.0/24\n");
    read_all(&x);
    CHECK(x.rc == 0 && x.services[0].has_workload_api);
    CHECK(str_eq(labels_get(&x.services[0].jwts, STR("gcp")), STR("//iam.googleapis.com/projects/1")));
    CHECK(str_eq(labels_get(&x.services[0].jwts, STR("n")), STR("1234")));
    write_file(&x, "a.ini", FIRST SECOND "run_as = 52001\njwt.a = a\n");
    read_all(&x);
    CHECK_INT(x.rc, 0);
    reading_done(&x);
}

TEST_WITH_MODULES(credentials_need_a_user_and_plain_names)
{
    check_refused("[service orders]\nport = 80\njwt.a = a\n", FIND_CONFLICT, 3, "needs run_as");
    check_refused("[service orders]\nport = 80\nworkload_api = true\n", FIND_CONFLICT, 3, "needs run_as");
    check_refused(ORDERS "jwt.a = a\njwt.Vault = a\n", FIND_VALUE, 4, "jwt.Vault: a name has");
    check_refused(ORDERS "jwt.a.b = a\n", FIND_VALUE, 3, "jwt.a.b: a name has");
    check_refused(ORDERS "jwt.a/b = a\n", FIND_VALUE, 3, "a name has");
    check_refused(ORDERS "jwt.a = \"\"\n", FIND_VALUE, 3, "an audience has");
    check_refused(ORDERS "jwt.a =\n", FIND_VALUE, 3, "an audience has");
    check_refused(ORDERS "jwt.a = a\njwt.b = a\njwt.c = a\njwt.d = a\njwt.e = a\njwt.f = a\n"
                         "jwt.g = a\njwt.h = a\njwt.i = a\n",
                  FIND_LIMIT, 11, "at most 8");
}

TEST_WITH_MODULES(credentials_are_not_for_one_unit_of_a_user_or_a_standalone_agent)
{
    for (int is_standalone = 0; is_standalone <= 1; is_standalone++) {
        struct reading x;

        reading_init(&x);
        x.settings.standalone_dir = is_standalone ? x.dir : NULL;
        write_file(&x, "a.ini", is_standalone ? ORDERS "jwt.a = a\n" : ORDERS "jwt.a = a\nunit = a\n");
        read_all(&x);
        CHECK_INT(findings_errors_besides(&x.f, FIND_REFERENCE), 1);
        reading_done(&x);
    }
}

TEST_WITH_MODULES(direct_grpc_needs_only_a_user_and_a_server)
{
    static const struct {
        const char *text;
        bool is_standalone;
        size_t errors;
    } cases[] = {
        {ORDERS "direct_grpc = true\n", false, 0},
        {ORDERS "direct_grpc = true\n", true, 1},
        {ORDERS "direct_grpc = true\nunit = a\n", false, 1},
        {ORDERS "direct_grpc = true\ncontainers = 10.9.0.0/24\n", false, 1},
        {"[service a]\nport = 80\ndirect_grpc = true\n", false, 1},
    };

    for (size_t i = 0; i < COUNT(cases); i++) {
        struct reading x;

        reading_init(&x);
        x.settings.standalone_dir = cases[i].is_standalone ? x.dir : NULL;
        write_file(&x, "a.ini", cases[i].text);
        read_all(&x);
        CHECK_INT(findings_errors_besides(&x.f, FIND_REFERENCE), cases[i].errors);
        reading_done(&x);
    }
}

TEST_WITH_MODULES(instances_have_the_same_credentials)
{
    check_refused(FIRST SECOND "run_as = 52002\njwt.a = a\n", FIND_CONFLICT, 10, "all instances");
    check_refused(FIRST SECOND "run_as = 52001\njwt.a = b\n", FIND_CONFLICT, 10, "all instances");
    check_refused(FIRST SECOND "run_as = 52001\n", FIND_CONFLICT, 6, "all instances");
    check_refused(FIRST SECOND "run_as = 52001\njwt.a = a\naccount = b\n", FIND_CONFLICT, 10, "all instances");
    check_refused(FIRST SECOND "run_as = 52001\njwt.a = a\nworkload_api = true\n", FIND_CONFLICT, 10, "all instances");
}
