#include "cmd/modules/providers/documents/identity_provider.h"

#include "mesh/expr/url.h"
#include "mesh/kinds/check.h"
#include "mesh/kinds/credential.h"
#include "mesh/kinds/request_authentication.h"
#include "mesh/schema/identity.h"

#define HOUR_MS             3600000ll
#define SECOND_NS           1000000000ll
#define REMOVE_AFTER_MIN_NS (10 * SECOND_NS) /* as for a join token */

/* Find the address of a URL's host, if that is on the loopback interface. */
static bool find_loopback(struct str host, struct addr *ip)
{
    if (str_starts(host, STR("[")))
        host = str_sub(host, 1, host.n - 2);
    if (str_eq_nocase(host, STR("localhost")))
        host = STR("127.0.0.1");
    return addr_parse_ip(host, ip) && addr_is_loopback(ip);
}

static bool is_loopback(struct str host)
{
    struct addr ip;

    return find_loopback(host, &ip);
}

int identity_provider_parse_redirect(struct str s, struct login_redirect *out, struct err *err)
{
    struct addr at;
    uint64_t port = 0;
    struct err why;
    struct url u;

    if (url_parse_request(s, &u, &why) || !str_eq(u.scheme, STR("http")) ||
        !find_loopback(u.host, &at) || str_has(s, '?') || str_has(s, '#') || str_has(s, '@') ||
        (u.port.n > 0 && !str_uint(u.port, 1, UINT16_MAX, &port)))
        return err_set(err, ERR_INVALID,
                       "the browser must return to the person's own machine: write a URL such as "
                       "http://localhost:8400/callback, without a query");
    at.port = (uint16_t)port;
    *out = (struct login_redirect){.host = u.host, .path = u.target, .address = at};
    return 0;
}

static int check_redirect(struct str s, struct err *err)
{
    struct login_redirect parts;

    return identity_provider_parse_redirect(s, &parts, err);
}

int identity_provider_check_url(struct str s, struct err *err)
{
    struct err why;
    struct url u;

    if (url_parse(s, &u, &why) || url_parse_request(s, &u, &why) || u.host.n == 0)
        return err_set(err, ERR_INVALID, "\"%.*s\" is not a URL", STR_ARG(s));
    if (str_eq_nocase(u.scheme, STR("https")) ||
        (str_eq_nocase(u.scheme, STR("http")) && is_loopback(u.host)))
        return 0;
    return err_set(err, ERR_INVALID,
                   "\"%.*s\" must begin with https://, because its answers decide who gets in",
                   STR_ARG(s));
}

static int check_value(struct str s, struct err *err)
{
    if (s.n > 1 && str_has(str_sub(s, 0, s.n - 1), '*'))
        return err_set(err, ERR_INVALID, "\"%.*s\" may have a '*' only at its end", STR_ARG(s));
    return 0;
}

static int check_service(struct str s, struct err *err)
{
    struct str name = s, ns = STR("default");
    bool has_namespace = str_cut(&name, '/', &ns);

    if (identity_label_ok(ns) &&
        (identity_label_ok(name) || (has_namespace && str_eq(name, STR("*")))))
        return 0;
    return err_set(err, ERR_INVALID,
                   "\"%.*s\" is not a service: write NAME, NAMESPACE/NAME or NAMESPACE/*",
                   STR_ARG(s));
}

static int check_range(struct str s, struct err *err)
{
    struct cidr range;

    return cidr_parse(s, &range)
               ? 0
               : err_set(err, ERR_INVALID, "\"%.*s\" is not an address range: write 10.0.0.0/16",
                         STR_ARG(s));
}

static int check_namespace(struct str s, struct err *err)
{
    return str_eq(s, STR("*")) ? 0 : common_check_label(s, err);
}

static int check_scope(struct str s, struct err *err)
{
    return str_has(s, ' ') ? err_set(err, ERR_INVALID, "write each scope as an element of its own")
                           : 0;
}

/* clang-format off */

static const struct field condition_fields[] = {
    {"claim", FIELD_STRINGS, SCHEMA_LIST(claim_condition, claim), .most = 8,
     .flags = FIELD_REQUIRED | FIELD_NOT_EMPTY, .check = common_check_word,
     .since = "0.4.0", .meaning = "The path to a claim: one name, or several for a nested claim."},
    {"values", FIELD_STRINGS, SCHEMA_LIST(claim_condition, values), .most = 256,
     .flags = FIELD_REQUIRED | FIELD_NOT_EMPTY, .check = check_value, .since = "0.4.0",
     .meaning = "The claim, or an element of it, must be one of these; a final '*' matches any rest."},
};
static SCHEMA(condition_schema, "ClaimCondition", claim_condition, condition_fields);

static const struct field host_fields[] = {
    {"when", FIELD_MESSAGES, SCHEMA_LIST(host_rule, when), .message = &condition_schema, .most = 16,
     .flags = FIELD_REQUIRED | FIELD_NOT_EMPTY, .since = "0.4.0",
     .meaning = "Conditions, which must all hold."},
    {"machineClaim", FIELD_STRINGS, SCHEMA_LIST(host_rule, machine_claim), .most = 8,
     .check = common_check_word, .since = "0.4.0",
     .meaning = "The path to the claim that names the machine, which then joins only once."},
    {"services", FIELD_STRINGS, SCHEMA_LIST(host_rule, services), .most = 64,
     .flags = FIELD_REQUIRED | FIELD_NOT_EMPTY, .check = check_service,
     .since = "0.4.0", .meaning = "What the host may offer: NAME, NAMESPACE/NAME or NAMESPACE/*."},
    {"labels", FIELD_LABELS, SCHEMA_AT(host_rule, labels), .most = 64,
     .since = "0.4.0", .meaning = "Labels that are granted to these services."},
    {"from", FIELD_STRINGS, SCHEMA_LIST(host_rule, from), .most = 64, .check = check_range,
     .since = "0.4.0", .meaning = "Address ranges from which a host may join; any when not given."},
    {"approval", FIELD_BOOL, SCHEMA_AT(host_rule, needs_approval),
     .since = "0.4.0", .meaning = "Each host waits until an operator approves it."},
    {"maxHosts", FIELD_UINT32, SCHEMA_AT(host_rule, hosts_max), SCHEMA_BOUNDS(1, 20000),
     .flags = FIELD_BOUNDED, .since = "0.4.0",
     .meaning = "The most hosts with these services or conditions at a time. One that is gone makes room for a new one."},
    {"removeAfter", FIELD_DURATION, SCHEMA_AT(host_rule, remove_after_ns),
     .since = "0.4.0",
     .meaning = "A host that is away so long is removed; remove_after of the server when not given."},
};
static SCHEMA(host_schema, "HostRule", host_rule, host_fields);

static const struct field_value role_values[] = {
    SCHEMA_VALUE("view", 0),
    SCHEMA_VALUE("edit", 1),
    SCHEMA_VALUE("admin", 2),
    {.name = NULL},
};

static const struct field operator_fields[] = {
    {"when", FIELD_MESSAGES, SCHEMA_LIST(operator_rule, when), .message = &condition_schema,
     .most = 16, .flags = FIELD_REQUIRED | FIELD_NOT_EMPTY,
     .since = "0.4.0", .meaning = "Conditions, which must all hold."},
    {"nameClaim", FIELD_STRINGS, SCHEMA_LIST(operator_rule, name_claim), .most = 8,
     .check = common_check_word, .since = "0.4.0",
     .meaning = "The path to the claim that names the credential; sub when not given."},
    {"role", FIELD_WORD, SCHEMA_AT(operator_rule, role), .values = role_values,
     .flags = FIELD_REQUIRED, .since = "0.4.0", .meaning = "The role of the credential."},
    {"namespaces", FIELD_STRINGS, SCHEMA_LIST(operator_rule, namespaces), .most = 64,
     .check = check_namespace, .since = "0.4.0",
     .meaning = "The namespaces to which it is limited. The role edit needs some, or '*'."},
    {"readOwn", FIELD_BOOL, SCHEMA_AT(operator_rule, reads_own),
     .since = "0.4.0", .meaning = "An editor reads nothing of other namespaces."},
    {"ttl", FIELD_DURATION, SCHEMA_AT(operator_rule, ttl_ns),
     .since = "0.4.0",
     .meaning = "How long it is valid, 24h at most; 8h when not given, or 1h without login."},
    {"mayCreateCredentials", FIELD_BOOL, SCHEMA_AT(operator_rule, may_create_credentials),
     .since = "0.4.0",
     .meaning = "An administrator may create credentials and join tokens that outlive this one."},
    {"reusableToken", FIELD_BOOL, SCHEMA_AT(operator_rule, is_token_reusable), .since = "0.5.0",
     .meaning = "A token may log in more than once, for an issuer that hands out a cached one."},
};
static SCHEMA(operator_schema, "OperatorRule", operator_rule, operator_fields);

static const struct field login_fields[] = {
    {"scopes", FIELD_STRINGS, SCHEMA_LIST(provider_login, scopes), .most = 32, .check = check_scope,
     .since = "0.4.0", .meaning = "Scopes to request besides openid."},
    {"clientSecret", FIELD_STRING, SCHEMA_AT(provider_login, client_secret), .since = "0.4.0",
     .meaning = "For a provider that demands one of desktop programs. The server shows it to anyone."},
    {"redirectUri", FIELD_STRING, SCHEMA_AT(provider_login, redirect_uri), SCHEMA_BOUNDS(1, 256),
     .flags = FIELD_BOUNDED, .check = check_redirect, .since = "0.5.0",
     .meaning = "The redirect that is registered; http://127.0.0.1/callback when not given. "
                "Without a port, a free one is used."},
    {"deviceClientId", FIELD_STRING, SCHEMA_AT(provider_login, device_client_id),
     SCHEMA_BOUNDS(1, 2048), .flags = FIELD_BOUNDED, .since = "0.5.0",
     .meaning = "The client for --device, if the issuer needs a separate one. It is a second audience."},
    {"deviceClientSecret", FIELD_STRING, SCHEMA_AT(provider_login, device_client_secret),
     .since = "0.5.0", .meaning = "The secret of that client. The server shows it to anyone."},
};
static SCHEMA(login_schema, "ProviderLogin", provider_login, login_fields);

static const struct field provider_fields[] = {
    {"issuer", FIELD_STRING, SCHEMA_AT(identity_provider, issuer), SCHEMA_BOUNDS(1, 2048),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .since = "0.4.0",
     .meaning = "The claim iss, exactly. Its discovery document locates the keys."},
    {"jwksUri", FIELD_STRING, SCHEMA_AT(identity_provider, jwks_uri), SCHEMA_BOUNDS(1, 2048),
     .flags = FIELD_BOUNDED, .check = identity_provider_check_url, .oneof = "keys",
     .since = "0.4.0",
     .meaning = "Where the keys are, for an issuer without a discovery document."},
    {"jwks", FIELD_STRING, SCHEMA_AT(identity_provider, jwks), .oneof = "keys",
     .flags = FIELD_KEY_SET, .since = "0.4.0",
     .meaning = "The public keys themselves, a JSON Web Key Set."},
    {"caCertificates", FIELD_STRING, SCHEMA_AT(identity_provider, ca_certificates),
     .check = credential_check_certificate, .since = "0.4.0",
     .meaning = "Authorities of the issuer's own certificate, in PEM; the system's when not given."},
    {"audience", FIELD_STRING, SCHEMA_AT(identity_provider, audience), SCHEMA_BOUNDS(1, 2048),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, .since = "0.4.0",
     .meaning = "What the claim aud must contain, and the client ID for login. Give each mesh its own."},
    {"login", FIELD_MESSAGE, SCHEMA_AT(identity_provider, login), .message = &login_schema,
     .since = "0.4.0",
     .meaning = "Offer a login by browser or device code; only ready tokens are taken without it."},
    {"hosts", FIELD_MESSAGES, SCHEMA_LIST(identity_provider, hosts), .message = &host_schema,
     .most = 256, .since = "0.4.0", .meaning = "Rules for weft join; the first that fits counts."},
    {"operators", FIELD_MESSAGES, SCHEMA_LIST(identity_provider, operators),
     .message = &operator_schema, .most = 256,
     .since = "0.4.0", .meaning = "Rules for weft login. All that fit are combined."},
};
SCHEMA(identity_provider_schema, "IdentityProvider", identity_provider, provider_fields);

/* clang-format on */

int64_t identity_provider_ttl_ms(const struct identity_provider *p, const struct operator_rule *r)
{
    if (r->ttl_ns > 0)
        return r->ttl_ns / 1000000;
    return p->login ? 8 * HOUR_MS : HOUR_MS;
}

/* ---- checks ---- */

static bool has_star(const struct str *list, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(list[i], STR("*")))
            return true;
    }
    return false;
}

bool identity_provider_is_selective(const struct claim_condition *c)
{
    return c->claim_count > 0 && !has_star(c->values, c->values_count) &&
           !str_has_word(STR("iss aud azp exp nbf iat email_verified"), c->claim[0]);
}

static void check_conditions(const struct check *c, const struct node *rule,
                             const struct claim_condition *when, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (identity_provider_is_selective(&when[i]))
            return;
    }
    if (count > 0)
        FAIL(c, check_member(rule, "when"), FIND_VALUE,
             "this rule fits every token of the issuer, which may have other customers; add a "
             "condition on a claim such as sub or groups, with a value other than '*'");
}

static void check_host_rule(const struct check *c, const struct host_rule *r)
{
    check_conditions(c, r->node, r->when, r->when_count);
    if (check_absent(r->node, "machineClaim") &&
        (check_absent(r->node, "from") || check_absent(r->node, "maxHosts")))
        FAIL(c, r->node, FIND_REQUIRED,
             "a rule without machineClaim needs from and maxHosts, because one token can then "
             "admit any number of hosts");
    if (r->remove_after_ns > 0 && r->remove_after_ns < REMOVE_AFTER_MIN_NS)
        FAIL(c, check_member(r->node, "removeAfter"), FIND_VALUE,
             "removeAfter must be at least 10s");
    for (size_t i = 0; r->labels.count > 0 && i < r->services_count; i++) {
        if (str_ends(r->services[i], STR("*")))
            FAIL(c, check_element(r->node, "services", i), FIND_VALUE,
                 "labels are granted to services, not to a namespace");
    }
}

static void check_operator_rule(const struct check *c, const struct operator_rule *r)
{
    const bool is_admin = str_eq(r->role, STR("admin"));
    const bool has_all = has_star(r->namespaces, r->namespaces_count);

    check_conditions(c, r->node, r->when, r->when_count);
    if (r->ttl_ns > 0 && (r->ttl_ns < SECOND_NS || r->ttl_ns / 1000000 > PROVIDER_TTL_MAX_MS))
        FAIL(c, check_member(r->node, "ttl"), FIND_VALUE, "ttl must be between 1s and 24h");
    if (is_admin && (r->namespaces_count > 0 || r->reads_own))
        FAIL(c, r->node, FIND_VALUE, "only the roles view and edit are limited by namespaces");
    else if (str_eq(r->role, STR("edit")) && check_absent(r->node, "namespaces"))
        FAIL(c, r->node, FIND_REQUIRED,
             "the role edit needs namespaces: name them, or write '*' for all documents");
    else if (has_all && r->namespaces_count > 1)
        FAIL(c, check_member(r->node, "namespaces"), FIND_VALUE, "'*' must stand alone");
    else if ((r->reads_own && r->namespaces_count == 0) ||
             (has_all && (r->reads_own || str_eq(r->role, STR("view")))))
        FAIL(c, r->node, FIND_VALUE, "to limit reading, name the namespaces");
    if (r->may_create_credentials && r->role.n > 0 && !is_admin)
        FAIL(c, check_member(r->node, "mayCreateCredentials"), FIND_VALUE,
             "only the role admin creates credentials");
}

void identity_provider_validate(const struct check *c, const void *spec)
{
    const struct identity_provider *p = spec;
    const bool has_keys = !check_absent(p->node, "jwks") || !check_absent(p->node, "jwksUri");
    struct err err;

    if (!has_keys && p->issuer.n > 0 && identity_provider_check_url(p->issuer, &err))
        FAIL(c, check_member(p->node, "issuer"), FIND_VALUE, "issuer: %s", err.text);
    if (p->jwks.n > 0)
        request_authentication_check_jwks(c, check_member(p->node, "jwks"), p->jwks);
    if (p->jwks.n > 0 && p->ca_certificates.n > 0)
        FAIL(c, check_member(p->node, "caCertificates"), FIND_VALUE,
             "nothing is fetched when jwks is given, so leave out caCertificates");
    if (p->login && has_keys)
        FAIL(c, p->login->node, FIND_VALUE,
             "login needs the issuer's discovery document, so leave out jwks and jwksUri");
    if (p->login && check_absent(p->node, "operators"))
        FAIL(c, p->login->node, FIND_REQUIRED, "login needs a rule in operators");
    if (p->login && p->login->device_client_secret.n > 0 &&
        check_absent(p->login->node, "deviceClientId"))
        FAIL(c, p->login->node, FIND_REQUIRED, "deviceClientSecret needs deviceClientId");
    for (size_t i = 0; i < p->hosts_count; i++)
        check_host_rule(c, &p->hosts[i]);
    for (size_t i = 0; i < p->operators_count; i++)
        check_operator_rule(c, &p->operators[i]);
}
