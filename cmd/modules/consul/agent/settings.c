#include "cmd/modules/consul/agent/settings.h"

#include "mesh/schema/identity.h"

/* Consul's configuration writes the domain with a final dot. */
static struct str without_final_dot(struct str domain)
{
    return str_ends(domain, STR(".")) ? str_sub(domain, 0, domain.n - 1) : domain;
}

static int check_domain(struct str text, struct err *err)
{
    struct str rest = without_final_dot(text), label;
    bool is_valid = rest.n > 0 && rest.n <= 128 && !str_ends(rest, STR("."));

    while (is_valid && str_next(&rest, '.', &label))
        is_valid = identity_label_ok(label);
    return is_valid ? 0
                    : err_set(err, ERR_INVALID,
                              "must be off, or a domain in lower case, such as consul");
}

static int check_datacenter(struct str text, struct err *err)
{
    bool is_valid = text.n > 0 && text.n <= 63;

    for (size_t i = 0; is_valid && i < text.n; i++)
        is_valid = text.p[i] && strchr("abcdefghijklmnopqrstuvwxyz0123456789-_", text.p[i]);
    return is_valid ? 0
                    : err_set(err, ERR_INVALID,
                              "must be up to 63 lower-case letters, digits, '-' and '_'");
}

static int check_users(struct str list, struct err *err)
{
    struct str item;

    while (str_next(&list, ',', &item)) {
        if (str_trim(item).n == 0 || str_has(str_trim(item), ' '))
            return err_set(err, ERR_INVALID,
                           "must be names or numbers of users, separated by commas");
    }
    return 0;
}

/* clang-format off */
static const struct field rows[] = {
    {"consul_api", FIELD_ADDRESS, SCHEMA_AT(consul_settings, api),
     .flags = FIELD_MAY_BE_OFF,
     .meaning = "Address at which programs and containers of this host reach Consul's HTTP API, "
                "such as 127.0.0.1:8500. By default off."},
    {"consul_previous", FIELD_ADDRESS, SCHEMA_AT(consul_settings, previous),
     .flags = FIELD_MAY_BE_OFF,
     .meaning = "Address of the HTTP API of a Consul agent that still runs. It gets the requests "
                "that weft does not support, such as those for keys. By default off."},
    {"consul_merge", FIELD_SWITCH, SCHEMA_AT(consul_settings, merge),
     .def = 1,
     .meaning = "Repeat registrations at consul_previous, and include its instances in answers. "
                "With off, discovery does not depend on it."},
    {"consul_dns", FIELD_ADDRESS, SCHEMA_HAS(consul_settings, dns),
     .flags = FIELD_MAY_BE_OFF,
     .meaning = "Address at which anybody may ask for the names of consul_domain. The default is "
                "127.0.0.1:8600, or off while consul_previous is set."},
    {"consul_previous_dns", FIELD_ADDRESS, SCHEMA_AT(consul_settings, previous_dns),
     .flags = FIELD_MAY_BE_OFF,
     .meaning = "Address of the DNS port of a Consul agent that still runs. It gets the queries "
                "at consul_dns that weft cannot answer. By default off."},
    {"consul_domain", FIELD_STRING, SCHEMA_AT(consul_settings, domain),
     .check = check_domain,
     .meaning = "Domain in which Consul's DNS names are answered, such as consul. By default "
                "off."},
    {"consul_datacenter", FIELD_STRING, SCHEMA_AT(consul_settings, datacenter),
     SCHEMA_DEFAULT("dc1"), .check = check_datacenter,
     .meaning = "Name of the datacenter in Consul's API and DNS names."},
    {"consul_users", FIELD_STRING, SCHEMA_AT(consul_settings, users),
     .check = check_users,
     .meaning = "Users who may register services at consul_api, besides root; names or numbers, "
                "separated by commas."},
};
/* clang-format on */

SCHEMA(consul_settings_schema, "[agent]", consul_settings, rows);

static bool is_same_listener(const struct addr *listener, const struct addr *to)
{
    return listener->port == to->port &&
           (addr_is_any(listener) || addr_is_any(to) || addr_same_ip(listener, to));
}

static int check_keys(const struct agent_settings *s, const struct consul_settings *c,
                      struct err *err)
{
    if (s->standalone_dir && (c->api.family || c->domain.n))
        return err_set(
            err, ERR_INVALID,
            "consul_api and consul_domain need a server, and do not work with --standalone");
    if (c->domain.n && !s->dns)
        return err_set(err, ERR_INVALID, "consul_domain needs dns = on");
    if (c->previous.family && (!c->api.family || is_same_listener(&c->api, &c->previous)))
        return err_set(err, ERR_INVALID, "consul_previous needs consul_api, at another port");
    if (c->dns.family && !c->domain.n)
        return err_set(err, ERR_INVALID, "consul_dns needs consul_domain");
    if (c->previous_dns.family && (!c->dns.family || is_same_listener(&c->dns, &c->previous_dns)))
        return err_set(err, ERR_INVALID, "consul_previous_dns needs consul_dns, at another port");
    if (c->users.n && !c->api.family)
        return err_set(err, ERR_INVALID, "consul_users needs consul_api");
    return 0;
}

int consul_settings_check(struct agent_settings *s, struct err *err)
{
    struct consul_settings *c = consul_settings(s);

    c->domain = str_eq(c->domain, STR("off")) ? STR_NONE : without_final_dot(c->domain);
    if (check_keys(s, c, err))
        return -1;
    c->merges = c->merge && c->previous.family;
    c->dns_port = c->dns;
    if (!c->has_dns && c->domain.n && !c->previous.family)
        c->dns_port = (struct addr){.family = 4, .ip = {127, 0, 0, 1}, .port = 8600};
    agent_settings_add_listener(s, &c->api);
    agent_settings_add_listener(s, &c->dns_port);
    s->zone_domain = c->domain;
    s->serves_listings |= c->api.family || c->domain.n;
    return 0;
}
