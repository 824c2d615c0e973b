/* weft/v1 IdentityProvider: an issuer of JSON Web Tokens by which machines join and operators log
 * in, and the rules that say what each may then do. Fields: identity_provider.c. */
#pragma once

#include "mesh/base/addr.h"
#include "mesh/kinds/common.h"

/* Limit (Hosts): Lifetime of a credential from a login by a provider.
 * If exceeded: The document is refused. */
#define PROVIDER_TTL_MAX_MS (24ll * 3600 * 1000)

struct claim_condition {
    const struct node *node;
    struct str *claim; /* the path to it */
    size_t claim_count;
    struct str *values; /* exact, or a prefix and '*' */
    size_t values_count;
};

struct host_rule {
    const struct node *node;
    struct claim_condition *when;
    size_t when_count;
    struct str *machine_claim, *services, *from;
    size_t machine_claim_count, services_count, from_count;
    struct labels labels;
    bool needs_approval;
    uint32_t hosts_max;      /* 0: no limit */
    int64_t remove_after_ns; /* 0 or less: as the server's settings say */
};

struct operator_rule {
    const struct node *node;
    struct claim_condition *when;
    size_t when_count;
    struct str *name_claim, *namespaces;
    size_t name_claim_count, namespaces_count;
    struct str role;
    bool reads_own, may_create_credentials, is_token_reusable;
    int64_t ttl_ns; /* 0 or less: the default */
};

struct provider_login {
    const struct node *node;
    struct str *scopes;
    size_t scopes_count;
    struct str client_secret, redirect_uri, device_client_id, device_client_secret;
};

struct identity_provider {
    const struct node *node;
    struct str issuer, jwks_uri, jwks, ca_certificates, audience;
    struct provider_login *login;
    struct host_rule *hosts;
    struct operator_rule *operators;
    size_t hosts_count, operators_count;
};

/* The parts of a login's redirectUri. */
struct login_redirect {
    struct str host, path; /* the path may be empty */
    struct addr address;   /* at which to listen; its port is 0 if the URI has none */
};

extern const struct schema identity_provider_schema;
void identity_provider_validate(const struct check *c, const void *spec);
/* Accept a URL with https, or with http on the loopback interface. */
int identity_provider_check_url(struct str s, struct err *err) MUST_USE;
int identity_provider_parse_redirect(struct str s, struct login_redirect *out,
                                     struct err *err) MUST_USE;
/* Does the condition tell some holders of the issuer's tokens from others? */
bool identity_provider_is_selective(const struct claim_condition *c);
int64_t identity_provider_ttl_ms(const struct identity_provider *p, const struct operator_rule *r);
