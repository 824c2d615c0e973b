#include "proxy/http/route_headers.h"

#define FORWARDED       STR("forwarded")
#define FORWARDED_FOR   STR("x-forwarded-for")
#define FORWARDED_HOST  STR("x-forwarded-host")
#define FORWARDED_PROTO STR("x-forwarded-proto")
#define REAL_IP         STR("x-real-ip")

static bool has_edit(const struct header_edit *list, size_t count, struct str name)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i].name, name))
            return true;
    }
    return false;
}

static bool replaces(const struct header_edits *e, struct str name)
{
    for (size_t i = 0; i < e->remove_count; i++) {
        if (str_eq(e->remove[i], name))
            return true;
    }
    return has_edit(e->set, e->set_count, name);
}

bool edits_name(const struct header_edits *e, struct str name)
{
    return replaces(e, name) || has_edit(e->add, e->add_count, name);
}

static struct str first_element(struct str list)
{
    struct str first;

    return str_trim(str_cut(&list, ',', &first) ? first : list);
}

struct str forwarded_address(struct str list)
{
    const struct str first = first_element(list);
    struct addr ip;

    return first.n > 0 && addr_parse_ip(first, &ip) ? first : STR_NONE;
}

struct str forwarded_parameter(struct arena *a, struct str name, struct str value)
{
    const bool is_address = str_eq(name, STR("for"));

    value = is_address ? forwarded_address(value) : first_element(value);
    if (value.n == 0 || str_has(value, '"') || str_has(value, '\\'))
        return STR_NONE;
    if (http_is_token(value))
        return arena_printf(a, "%.*s=%.*s", STR_ARG(name), STR_ARG(value));
    return arena_printf(a, is_address ? "%.*s=\"[%.*s]\"" : "%.*s=\"%.*s\"", STR_ARG(name),
                        STR_ARG(value));
}

static struct str value_of(const struct http_head *h, struct str name)
{
    struct str value;

    return http_get(h, name, &value) ? value : STR("");
}

/* A header that an extension or an authorizer has removed stays away. */
static void replace(struct http_head *h, struct str name, struct str value)
{
    if (value.n == 0)
        http_remove(h, name);
    else if (http_count(h, name) > 0)
        http_set(h, name, value);
}

static struct str forwarded_of(const struct http_head *h, struct str client)
{
    const struct str parts[] = {
        forwarded_parameter(h->arena, STR("for"), client),
        forwarded_parameter(h->arena, STR("host"), value_of(h, FORWARDED_HOST)),
        forwarded_parameter(h->arena, STR("proto"), value_of(h, FORWARDED_PROTO)),
    };
    struct str all = STR("");

    for (size_t i = 0; i < COUNT(parts); i++) {
        if (parts[i].n > 0)
            all = arena_printf(h->arena, "%.*s%s%.*s", STR_ARG(all), all.n ? ";" : "",
                               STR_ARG(parts[i]));
    }
    return all;
}

void route_align_forwarded(const struct route *r, const struct weighted_cluster *to,
                           struct http_head *h)
{
    /* A list that is only added to may still begin with what a visitor has sent. */
    const bool edits_for =
        replaces(&r->request, FORWARDED_FOR) || (to && replaces(&to->request, FORWARDED_FOR));
    const bool edits_ip = route_edits_request(r, to, REAL_IP);
    struct str client;

    if (!edits_for && !edits_ip && !route_edits_request(r, to, FORWARDED_HOST) &&
        !route_edits_request(r, to, FORWARDED_PROTO))
        return;
    client = value_of(h, edits_for ? FORWARDED_FOR : REAL_IP);
    if (!edits_for && client.n == 0)
        client = value_of(h, STR("x-envoy-external-address"));
    if (edits_for && !edits_ip)
        replace(h, REAL_IP, forwarded_address(client));
    if (!route_edits_request(r, to, FORWARDED))
        replace(h, FORWARDED, forwarded_of(h, client));
}
