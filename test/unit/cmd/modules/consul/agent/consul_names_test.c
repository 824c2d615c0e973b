#include "cmd/modules/consul/agent/consul_names.h"

#include "mesh/format/dns.h"
#include "test/unit/fixtures/listing_world.h"

static const struct consul_zone zone = {.domain = STR_INIT("consul"),
                                        .datacenter = STR_INIT("dc1")};

/* Return "RCODE ANSWERS AUTHORITIES", or "" for a name that is left to the nameserver. */
static const char *ask(const struct listings *all, const char *name, enum dns_type type)
{
    static char text[32];
    uint8_t query[DNS_UDP_MAX], out[DNS_UDP_MAX];
    const struct str message = {(const char *)query,
                                dns_format_query(1, str_from(name), type, query, sizeof(query))};
    struct dns_query q;

    CHECK(dns_parse_query(message, &q));
    if (consul_names_answer(&zone, all, message, &q, NULL, out, sizeof(out)) == 0)
        return "";
    (void)snprintf(text, sizeof(text), "%d %d %d", out[3] & 15, out[7], out[9]);
    return text;
}

TEST(each_form_of_name_has_its_answer)
{
    static const struct {
        const char *name;
        enum dns_type type;
        const char *want;
    } rows[] = {
        {"web.service.consul", DNS_A, "0 2 0"},
        {"WEB.service.dc1.consul", DNS_SRV, "0 2 0"},
        {"web.service.dc1.dc.consul", DNS_A, "0 2 0"},
        {"v1.web.service.consul", DNS_A, "0 1 0"},
        {"a.b.web.service.consul", DNS_A, "0 1 0"},
        {"_web._tcp.service.consul", DNS_SRV, "0 2 0"},
        {"_web._v2.consul", DNS_SRV, "0 1 0"},
        {"rpc.nomad.service.consul", DNS_SRV, "0 1 0"},
        {"0a000902.addr.dc1.consul", DNS_A, "0 1 0"},
        {"c.node.consul", DNS_A, "0 1 0"},
        {"cloud_db.service.consul", DNS_A, "0 1 0"},
        {"cloud-db.service.consul", DNS_A, "3 0 1"},
        {"web.service.consul", DNS_AAAA, "0 0 1"},
        {"c.node.consul", DNS_AAAA, "0 0 1"},
        {"v3.web.service.consul", DNS_SRV, "3 0 1"},
        {"nobody.service.consul", DNS_A, ""},
        {"nobody.node.consul", DNS_A, ""},
        {"0a0009.addr.consul", DNS_A, ""},
        {"web.service.dc2.consul", DNS_A, ""},
        {"web.query.consul", DNS_A, ""},
        {"service.consul", DNS_A, ""},
        {"web.service.myconsul", DNS_A, ""},
    };
    struct listings *all;
    struct world w;

    world_init(&w, NOTHING);
    add_fleet(&w);
    by_consul(&w, "cloud-db", "a", "10.0.0.1", "{'Service':'cloud_db','Address':'db.test.'}");
    all = listings_of(&w);
    for (size_t i = 0; i < COUNT(rows); i++)
        CHECK_TEXT(ask(all, rows[i].name, rows[i].type), rows[i].want);
    part_unref(all);
    world_done(&w);
}

TEST(a_name_is_not_denied_while_the_instances_are_unknown)
{
    CHECK_TEXT(ask(NULL, "web.service.consul", DNS_A), "2 0 0");
    CHECK_TEXT(ask(NULL, "example.com", DNS_A), "");
}
