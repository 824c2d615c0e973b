/* Three lines: a registration of another host, a path or a DNS name, and an answer of Consul.
 * Whatever is answered over HTTP must be JSON, and a DNS answer must fit. */
#include <stdlib.h>

#include "cmd/modules/consul/agent/answers.h"
#include "cmd/modules/consul/agent/consul_names.h"
#include "mesh/format/dns.h"
#include "mesh/format/json.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct listings *listings_with(struct str consul)
{
    struct workload w = {.host = STR("a"), .address.family = 4, .consul = consul};
    const struct service s = {.ns = STR("default"), .name = STR("web"), .listed = &w};
    struct listings *all;
    struct resources r;
    struct buf b;

    buf_init(&b, SIZE_MAX);
    listing_write(&s, &b);
    resources_init(&r);
    resources_put(&r, STR(LISTINGS_KEY), STR("{}"));
    resources_put(&r, STR(LISTING_KIND "/default/web"), buf_str(&b));
    all = listings_read(&r, STR("default"), NULL, false);
    resources_done(&r);
    buf_done(&b);
    return all;
}

static void ask_api(const struct listings *all, struct str path, struct str theirs)
{
    struct buf ours, merged;
    struct consul_query q;
    struct node *root;
    struct arena a;
    struct err err;

    arena_init(&a);
    buf_init(&ours, SIZE_MAX);
    buf_init(&merged, SIZE_MAX);
    if (answers_read_query(path, STR("dc1"), &a, &q, &err) == 0 &&
        (!answers_write(&q, all, &ours) || json_read(buf_str(&ours), &a, &root, &err) ||
         (answers_merge(&q, theirs, buf_str(&ours), &merged, &(bool){false}) &&
          json_read(buf_str(&merged), &a, &root, &err))))
        abort();
    buf_done(&merged);
    buf_done(&ours);
    arena_done(&a);
}

static void ask_dns(const struct listings *all, struct str name, enum dns_type type, size_t max)
{
    static const struct consul_zone zone = {.domain = STR_INIT("consul"),
                                            .datacenter = STR_INIT("dc1")};
    uint8_t query[DNS_UDP_MAX], *out = malloc(max);
    const struct str message = {(const char *)query,
                                dns_format_query(1, name, type, query, sizeof(query))};
    struct dns_query q;

    if (dns_parse_query(message, &q) &&
        consul_names_answer(&zone, all, message, &q, NULL, out, max) > max)
        abort();
    free(out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct str rest = {(const char *)data, size}, consul, question;
    struct listings *all;

    if (!str_cut(&rest, '\n', &consul) || !str_cut(&rest, '\n', &question))
        return 0;
    all = listings_with(consul);
    ask_api(all, question, rest);
    ask_dns(all, question, DNS_SRV, DNS_UDP_MAX);
    ask_dns(all, question, DNS_AAAA, DNS_HEADER + rest.n);
    part_unref(all);
    return 0;
}
