/* Endpoints with host names: their addresses over time, against a simulated nameserver. */
#include "cmd/agent/lookup/endpoint_names.h"

#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/agent/disk/state_file.h"
#include "mesh/format/dns.h"
#include "mesh/os/loop.h"
#include "test/needs.h"
#include "test/unit/fixtures/compile_world.h"

#define MESH                                                                                       \
    "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default, namespace: "  \
    "istio-system}\nspec: "

struct rig {
    struct world world;
    struct loop *loop;
    struct endpoint_names *names;
    int udp;
    struct state_dir *files;
    char conf[64], folder[80],
        notified[128]; /* names that changed, "*": some have their first answer */
    /* addresses, separated by spaces; "": there is no such name; NULL: silence */
    const char *answer;
    unsigned asked;
};

static void changed(void *arg, struct str name)
{
    struct rig *r = arg;
    size_t n = strlen(r->notified);

    snprintf(r->notified + n, sizeof(r->notified) - n, "%s%.*s", n ? " " : "",
             name.n ? (int)name.n : 1, name.n ? name.p : "*");
}

static void asked(void *arg, struct str name, const struct addr *addrs, size_t count)
{
    struct rig *r = arg;
    char ip[ADDR_TEXT_MAX];
    size_t n = strlen(r->notified);

    snprintf(r->notified + n, sizeof(r->notified) - n, "%s%.*s=%zu %s", n ? ", " : "",
             STR_ARG(name), count,
             !addrs  ? "forgotten"
             : count ? addr_format_ip(addrs, ip)
                     : "none");
}

static void start(struct rig *r)
{
    const struct endpoint_names_options o = {.loop = r->loop,
                                             .files = r->files,
                                             .resolv_conf = r->conf,
                                             .changed = changed,
                                             .asked = asked,
                                             .arg = r};

    r->names = endpoint_names_new(&o);
    r->world.self.name_addresses = endpoint_names_found(r->names);
}

static void rig_init(struct rig *r, const char *answer)
{
    /* Queries go to port 53, so each test process has its own address. */
    uint32_t ip = 0x7f400000 | ((uint32_t)getpid() & 0x1fffff) << 1 | 1;
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons(53), .sin_addr = {htonl(ip)}};
    struct err err;
    FILE *f;

    test_needs("low_ports");
    *r = (struct rig){.loop = loop_new(&err), .answer = answer};
    world_init(&r->world);
    snprintf(r->conf, sizeof(r->conf), "/tmp/weft-endpoint-names-%d", (int)getpid());
    f = fopen(r->conf, "w");
    CHECK(f != NULL);
    fprintf(f, "nameserver %u.%u.%u.%u\n", ip >> 24, ip >> 16 & 255, ip >> 8 & 255, ip & 255);
    fclose(f);
    r->udp = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    CHECK_INT(bind(r->udp, (struct sockaddr *)&at, sizeof(at)), 0);
    snprintf(r->folder, sizeof(r->folder), "%s.d", r->conf);
    CHECK(mkdir(r->folder, 0700) == 0);
    r->files = state_dir_new(r->folder);
    start(r);
}

static void rig_done(struct rig *r)
{
    endpoint_names_free(r->names);
    CHECK_INT(loop_timers(r->loop), 0);
    loop_free(r->loop);
    close(r->udp);
    unlink(r->conf);
    unlink(state_file_path(r->files, "endpoint-names.json", (char[PATH_MAX]){0}));
    rmdir(r->folder);
    state_dir_free(r->files);
    world_done(&r->world);
}

static void serve_queries(struct rig *r)
{
    uint8_t q[512], out[512];
    struct sockaddr_storage from;
    socklen_t size = sizeof(from);
    ssize_t n;

    while ((n = recvfrom(r->udp, q, sizeof(q), 0, (struct sockaddr *)&from, &size)) > 0) {
        struct str message = {(const char *)q, (size_t)n},
                   list = str_from(r->answer ? r->answer : ""), item;
        struct addr addrs[8];
        struct dns_query parsed;
        size_t count = 0, bytes;

        r->asked++;
        CHECK(dns_parse_query(message, &parsed));
        while (str_next(&list, ' ', &item))
            CHECK(addr_parse_ip(item, &addrs[count++]));
        bytes = dns_format_answer(message, &parsed, count ? DNS_NOERROR : DNS_NXDOMAIN, addrs,
                                  count, 30, out, sizeof(out));
        if (r->answer)
            CHECK_INT(sendto(r->udp, out, bytes, 0, (struct sockaddr *)&from, size), bytes);
        size = sizeof(from);
    }
}

/* Run until there is a notification, or no more queries arrive. */
static const char *run(struct rig *r)
{
    r->notified[0] = 0;
    for (unsigned quiet = 0; quiet < 10 && !r->notified[0]; quiet++) {
        unsigned asked = r->asked;

        loop_turn(r->loop, 2);
        serve_queries(r);
        if (r->asked != asked)
            quiet = 0;
    }
    return r->notified;
}

static const char *later(struct rig *r, int64_t seconds)
{
    loop_advance(r->loop, seconds * 1000);
    return run(r);
}

static struct workload *named(struct rig *r, struct service *s, const char *name)
{
    struct workload *w = world_workload(&r->world, s, "192.0.2.1", "");

    w->address = (struct addr){0};
    w->dns_name = str_from(name);
    return w;
}

/* The addresses of the service's endpoints, as compiled now. */
static const char *compiled(struct rig *r)
{
    static char out[512];
    const struct cluster *c;
    char text[ADDR_TEXT_MAX];

    endpoint_names_update(r->names, &r->world.c);
    world_compile(&r->world);
    c = snapshot_cluster(r->world.s, STR("outbound|80||b.default.svc.cluster.local"));
    out[0] = 0;
    for (size_t i = 0; c && i < c->endpoints->count; i++)
        snprintf(out + strlen(out), sizeof(out) - strlen(out), "%s%s", i ? " " : "",
                 addr_format(&c->endpoints->endpoints[i].addr, text));
    return c ? out : "awaited";
}

TEST(a_name_is_every_address_that_its_nameserver_has)
{
    struct rig r;

    rig_init(&r, "127.0.0.9 127.0.0.7");
    named(&r, world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080"), "db.test");
    CHECK_TEXT(compiled(&r), "awaited"); /* calls wait, as for a subscription */
    CHECK_TEXT(run(&r), "*");
    CHECK_TEXT(compiled(&r), "127.0.0.7:8080 127.0.0.9:8080");
    r.answer = "127.0.0.7 127.0.0.9";
    /* A new order is a change only for services that use the first address. */
    CHECK_TEXT(later(&r, 31), "");
    r.answer = "127.0.0.8";
    CHECK_TEXT(later(&r, 31), "db.test");
    CHECK_TEXT(compiled(&r), "127.0.0.8:8080");
    r.answer = "240.240.0.7 127.0.0.8"; /* a virtual address would lead back here */
    CHECK_TEXT(later(&r, 31), "");
    rig_done(&r);
}

TEST(calls_do_not_wait_for_a_name_where_there_is_another_endpoint)
{
    struct service *s;
    struct rig r;

    rig_init(&r, NULL);
    s = world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080");
    named(&r, s, "db.test");
    world_workload(&r.world, s, "192.0.2.1", "");
    CHECK_TEXT(compiled(&r), "192.0.2.1:8080");
    rig_done(&r);
}

TEST(round_robin_uses_the_first_address_of_each_answer)
{
    struct rig r;

    rig_init(&r, "127.0.0.9 127.0.0.7");
    named(&r, world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080"), "db.test")
        ->uses_first_address = true;
    CHECK_TEXT(compiled(&r), "awaited");
    CHECK_TEXT(run(&r), "*");
    CHECK_TEXT(compiled(&r), "127.0.0.9:8080");
    r.answer = "127.0.0.7 127.0.0.9";
    CHECK_TEXT(later(&r, 31), "db.test");
    CHECK_TEXT(compiled(&r), "127.0.0.7:8080");
    rig_done(&r);
}

TEST(the_last_good_answer_serves_for_an_hour)
{
    struct rig r;

    rig_init(&r, "127.0.0.7");
    named(&r, world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080"), "db.test");
    (void)compiled(&r);
    CHECK_TEXT(run(&r), "*");
    r.answer = "";
    CHECK_TEXT(later(&r, 31), "");
    CHECK_TEXT(later(&r, 3500), "");
    CHECK_TEXT(compiled(&r), "127.0.0.7:8080");
    CHECK_TEXT(later(&r, 70), "db.test");
    CHECK_TEXT(compiled(&r), "");
    r.answer = "127.0.0.7";
    CHECK_TEXT(later(&r, 61), "db.test");
    CHECK_TEXT(compiled(&r), "127.0.0.7:8080");
    rig_done(&r);
}

TEST(an_unknown_name_is_retried_within_ten_seconds_or_the_refresh_rate)
{
    static const struct {
        const char *mesh;
        unsigned seconds[6], asks; /* the longest intervals; jitter subtracts up to half */
    } rows[] = {
        {"", {1, 2, 4, 8, 10, 10}, 6},
        {MESH "{dnsRefreshRate: 3s}\n", {1, 2, 3, 3, 3, 3}, 6},
        {MESH "{dnsRefreshRate: 20ms}\n", {1, 1, 1, 1, 1, 1}, 6},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct rig r;

        rig_init(&r, "");
        if (rows[i].mesh[0])
            world_apply(&r.world, rows[i].mesh);
        named(&r, world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080"),
              "db.test");
        CHECK_TEXT(compiled(&r), "awaited");
        CHECK_TEXT(run(&r), "*");
        CHECK_TEXT(compiled(&r), ""); /* and so calls fail at once */
        for (size_t k = 0; k < rows[i].asks; k++) {
            int64_t most_ms = (int64_t)rows[i].seconds[k] * 1000, ms = most_ms / 2 - 500;

            r.asked = 0;
            loop_advance(r.loop, ms);
            (void)run(&r);
            CHECK_INT(r.asked, 0);
            for (; ms < most_ms && r.asked == 0; ms += 100) {
                loop_advance(r.loop, 100);
                loop_turn(r.loop, 0);
                serve_queries(&r);
            }
            (void)run(&r);
            CHECK(r.asked > 0);
        }
        rig_done(&r);
    }
}

TEST(unused_names_are_not_resolved)
{
    struct rig r;

    rig_init(&r, "127.0.0.7");
    named(&r, world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080"), "db.test");
    (void)compiled(&r);
    CHECK_TEXT(run(&r), "*");
    r.world.c.workload_count = 0;
    (void)compiled(&r);
    r.asked = 0;
    CHECK_TEXT(later(&r, 4000), "");
    CHECK_INT(r.asked, 0);
    CHECK_INT(endpoint_names_found(r.names)->count, 0);
    rig_done(&r);
}

TEST(a_restart_without_a_nameserver_goes_on_with_the_last_good_answer)
{
    static const struct {
        bool uses_first;
        int64_t pause_s;
        const char *compiled;
    } rows[] = {
        {false, 3000, "127.0.0.7:8080 127.0.0.9:8080"},
        {true, 3000, "127.0.0.9:8080"},
        {false, 3700, "awaited"}, /* an hour is over */
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct rig r;

        rig_init(&r, "127.0.0.9 127.0.0.7");
        named(&r, world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080"),
              "db.test")
            ->uses_first_address = rows[i].uses_first;
        (void)compiled(&r);
        CHECK_TEXT(run(&r), "*");
        endpoint_names_free(r.names);
        loop_advance(r.loop, rows[i].pause_s * 1000);
        loop_turn(r.loop, 0);
        r.answer = NULL;
        start(&r);
        CHECK_TEXT(compiled(&r), rows[i].compiled);
        rig_done(&r);
    }
}

TEST(a_client_that_gives_a_name_of_a_document_changes_nothing_for_others)
{
    struct rig r;

    rig_init(&r, "127.0.0.7");
    named(&r, world_service(&r.world, "default", "b", "10.1.0.1", "http:HTTP:80:8080"), "db.test");
    (void)compiled(&r);
    CHECK_TEXT(run(&r), "*");
    endpoint_names_request(r.names, STR("db.test"));
    CHECK_TEXT(run(&r), "db.test, db.test=0 none");
    CHECK_TEXT(later(&r, 31), "");
    CHECK_TEXT(compiled(&r), "127.0.0.7:8080");
    rig_done(&r);
}

TEST(a_name_that_a_client_gives_is_kept_for_an_hour)
{
    struct rig r;

    rig_init(&r, "127.0.0.9 127.0.0.7");
    endpoint_names_request(r.names, STR("a.test"));
    CHECK_TEXT(run(&r), "a.test=0 none"); /* clients may not reach this host's own programs */
    r.answer = "127.0.0.7 192.0.2.1";
    (void)compiled(&r); /* the names of documents are independent */
    CHECK_INT(endpoint_names_found(r.names)->count, 1);
    r.notified[0] = 0;
    endpoint_names_request(r.names, STR("not a name"));
    CHECK_TEXT(r.notified, "not a name=0 none");
    CHECK_TEXT(later(&r, 3601), "a.test=0 forgotten");
    CHECK_INT(endpoint_names_found(r.names)->count, 0);
    rig_done(&r);
}
