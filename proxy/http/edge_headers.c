#include "proxy/http/edge_headers.h"

const struct str edge_forwarding_headers[] = {
    STR_INIT("forwarded-for"),
    STR_INIT("x-client-ip"),
    STR_INIT("client-ip"),
    STR_INIT("true-client-ip"),
    STR_INIT("x-cluster-client-ip"),
    STR_INIT("cf-connecting-ip"),
    STR_INIT("cf-connecting-ipv6"),
    STR_INIT("cf-pseudo-ipv4"),
    STR_INIT("fastly-client-ip"),
    STR_INIT("fly-client-ip"),
    STR_INIT("x-appengine-user-ip"),
    STR_INIT("x-azure-clientip"),
    STR_INIT("x-originating-ip"),
    STR_INIT("x-remote-ip"),
    STR_INIT("x-remote-addr"),
    STR_INIT("x-original-forwarded-for"), /* the last of EDGE_ADDRESS_HEADERS */
    STR_INIT("forwarded"),
    STR_INIT("x-real-ip"),
    STR_INIT("x-original-host"),
    STR_INIT("x-original-uri"),
    STR_INIT("x-original-url"),
    STR_INIT("x-rewrite-url"),
    STR_INIT("x-scheme"),
    STR_INIT("x-url-scheme"),
    STR_INIT("front-end-https"),
    {NULL, 0},
};

static bool starts_alike(struct str name, struct str prefix)
{
    return name.n >= prefix.n && http_names_are_alike((struct str){name.p, prefix.n}, prefix);
}

bool edge_is_forwarding_header(struct str name)
{
    /* forwardClientCertDetails decides about the certificate. */
    if (starts_alike(name, STR("x-forwarded")))
        return !str_eq(name, STR("x-forwarded-client-cert"));
    for (const struct str *one = edge_forwarding_headers; one->n > 0; one++) {
        if (name.n == one->n && http_names_are_alike(name, *one))
            return true;
    }
    return false;
}

bool edge_lists_proxy(const struct listener *l, const struct addr *address)
{
    for (size_t i = 0; i < l->trusted_proxy_count; i++) {
        if (cidr_has(&l->trusted_proxies[i].subnet, address))
            return true;
    }
    return false;
}

bool edge_is_gateway(const struct snapshot *s, struct str identity)
{
    return identity.n > 0 && str_has_word(s->gateway_identities, identity);
}

static struct str take_last(struct str *list)
{
    const struct str all = *list;
    size_t at = all.n;

    while (at > 0 && all.p[at - 1] != ',')
        at--;
    list->n = at > 0 ? at - 1 : 0;
    return str_trim(str_sub(all, at, all.n));
}

struct addr edge_forwarded_client(const struct listener *l, struct str list, unsigned hops)
{
    struct addr client = {0}, next;

    for (; hops > 1; hops--)
        (void)take_last(&list); /* a proxy */
    if (hops == 1)
        return addr_parse_ip(take_last(&list), &next) ? next : client;
    do {
        const struct str item = take_last(&list);

        if (!addr_parse_ip(item, &next) && !addr_parse(item, &next))
            break;
        client = next;
        addr_fold(&client);
    } while (edge_lists_proxy(l, &client));
    return client;
}

struct addr edge_client_of_service(const struct listener *l, struct str list)
{
    const struct addr peer = edge_forwarded_client(l, list, 1);
    struct addr client = {0};

    (void)take_last(&list); /* the peer */
    if (peer.family && edge_lists_proxy(l, &peer))
        client = edge_forwarded_client(l, list, l->trusted_hops);
    return client.family ? client : peer;
}

static bool has_other_separator(struct str name)
{
    return str_has(name, '_') || str_has(name, '.');
}

bool edge_writes_header(struct str name)
{
    return str_eq(name, STR("x-real-ip")) || str_eq(name, STR("x-forwarded-host")) ||
           str_eq(name, STR("forwarded"));
}

static bool is_refused(const struct listener *l, bool is_first, bool is_grpc, struct str name)
{
    if ((is_first && edge_is_forwarding_header(name)) || edge_writes_header(name))
        return true;
    if (!has_other_separator(name))
        return false;
    if (!l->takes_underscores && !is_grpc && str_has(name, '_'))
        return true;
    /* A trusted proxy writes these with '-', so this one is from its client. */
    return edge_is_forwarding_header(name) || starts_alike(name, STR("x-envoy-"));
}

void edge_drop_headers(const struct listener *l, const struct addr *peer, bool is_grpc,
                       struct http_head *h)
{
    const bool is_first = !edge_trusts_peer(l, peer);
    size_t kept = 0;

    for (size_t i = 0; i < h->count; i++) {
        if (!is_refused(l, is_first, is_grpc, h->fields[i].name))
            h->fields[kept++] = h->fields[i];
    }
    h->count = kept;
}

static struct str join(struct arena *a, const struct str *parts, size_t count)
{
    size_t n = 0;
    char *text;

    for (size_t i = 0; i < count; i++)
        n += parts[i].n;
    text = arena_alloc(a, n);
    n = 0;
    for (size_t i = 0; i < count; i++) {
        memcpy(text + n, parts[i].p, parts[i].n);
        n += parts[i].n;
    }
    return (struct str){text, n};
}

void edge_correct_addresses(struct http_head *h, struct str ip)
{
    struct str value;

    for (size_t i = 0; i < EDGE_ADDRESS_HEADERS; i++) {
        if (http_get(h, edge_forwarding_headers[i], &value))
            http_set(h, edge_forwarding_headers[i], ip);
    }
}

/* RFC 7239: a value with a colon is quoted, and an IPv6 address is in brackets too. */
void edge_add_forwarded(struct http_head *h, struct str ip, bool is_https)
{
    const bool is_ipv6 = str_has(ip, ':');
    const struct str quote = str_has(h->authority, ':') ? STR("\"") : STR("");
    const struct str parts[] = {
        is_ipv6 ? STR("for=\"[") : STR("for="),
        ip,
        is_ipv6 ? STR("]\";host=") : STR(";host="),
        quote,
        h->authority,
        quote,
        is_https ? STR(";proto=https") : STR(";proto=http"),
    };

    http_add(h, STR("x-real-ip"), ip);
    http_add(h, STR("x-forwarded-host"), h->authority);
    http_add(h, STR("forwarded"), join(h->arena, parts, COUNT(parts)));
}

void edge_drop_forwarded(struct http_head *h, const struct http_head *written, struct str name)
{
    struct str own;
    size_t kept = 0;

    if (!edge_writes_header(name) || !http_get(written, name, &own))
        return;
    for (size_t i = 0; i < h->count; i++) {
        if (!str_eq(h->fields[i].name, name) || h->fields[i].value.p != own.p)
            h->fields[kept++] = h->fields[i];
    }
    h->count = kept;
}

void edge_drop_underscores(struct http_head *h)
{
    size_t kept = 0;

    for (size_t i = 0; i < h->count; i++) {
        if (!str_has(h->fields[i].name, '_'))
            h->fields[kept++] = h->fields[i];
    }
    h->count = kept;
}

static bool has_with_hyphens(const struct http_head *h, struct str name)
{
    for (size_t i = 0; i < h->count; i++) {
        if (http_names_are_alike(h->fields[i].name, name) &&
            !has_other_separator(h->fields[i].name))
            return true;
    }
    return false;
}

void edge_drop_other_spellings(struct http_head *h)
{
    size_t kept = 0;

    for (size_t i = 0; i < h->count; i++) {
        if (!has_other_separator(h->fields[i].name) || !has_with_hyphens(h, h->fields[i].name))
            h->fields[kept++] = h->fields[i];
    }
    h->count = kept;
}

void edge_drop_spellings_of(struct http_head *h, struct str name)
{
    size_t kept = 0;

    for (size_t i = 0; i < h->count; i++) {
        const struct str other = h->fields[i].name;

        if (!http_names_are_alike(other, name) || !has_other_separator(other) ||
            str_eq(other, name))
            h->fields[kept++] = h->fields[i];
    }
    h->count = kept;
}
