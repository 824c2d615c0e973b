/* Signs JWTs for services, and publishes the keys that verify them as a JSON Web Key Set. */
#include "cmd/server/state/module.h"
#include "cmd/modules/workload/common/service_jwt.h"
#include "cmd/modules/workload/server/api_jwts.h"
#include "cmd/modules/workload/server/jwt_signer.h"
#include "mesh/document/settings.h"

extern const struct server_module workload_server;

struct jwt_signer *jwt_signer_of(const struct server_state *s)
{
    return server_module_state(s, &workload_server);
}

static void *open_module(struct api *api, struct err *err)
{
    return jwt_signer_new(api->server, err);
}

static void close_module(void *state)
{
    jwt_signer_free(state);
}

static void check_settings(struct settings_section *all, struct str file, struct findings *f)
{
    for (const struct settings_section *x = all; x; x = x->next) {
        const struct server_settings *s = x->values;
        struct err err;

        if (x->type == server_ini()->types && s->service_jwt_issuer &&
            service_jwt_check_issuer(str_from(s->service_jwt_issuer), &err))
            (void)settings_report(f, file, x, "service_jwt_issuer", FIND_VALUE, "%s", err.text);
    }
}

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/jwks", ACCESS_ANYONE, api_get_jwks,
     .summary = "Read the public keys for the JWTs of services"},
    {"GET", "/v1/authority/jwks", ACCESS_VIEW, api_get_jwt_keys,
     .summary = "Read the state of the keys for JWTs",
     .details = "It has the `issuer`, the public keys as `jwks`, and `items` with each key's `id` "
                "and `state` (`signing`, `next` or `former`)."},
    {"POST", "/v1/authority/jwks/new-key", ACCESS_ADMIN, api_add_jwt_key,
     .summary = "Make the next key for JWTs", .place = API_ANY_SERVER},
    {"POST", "/v1/authority/jwks/use-new-key", ACCESS_ADMIN, api_use_jwt_key,
     .summary = "Sign JWTs with the next key", .place = API_ANY_SERVER},
    {"POST", "/v1/authority/jwks/drop-other-keys", ACCESS_ADMIN, api_drop_jwt_keys,
     .summary = "List only the key that signs JWTs", .place = API_ANY_SERVER},
    {"POST", "/v1/agent/jwts", ACCESS_AGENT, api_issue_jwts,
     .summary = "Issue JWTs to the services of a host", .body = api_jwts_body,
     .place = API_ANY_SERVER,
     .details = "Each request has `namespace`, `service`, `account` and `audience`. Its item in "
                "`jwts` has a `token` or a `problem`, with `refused` if the host lacks the grant."},
    {0},
};
/* clang-format on */

const struct server_module workload_server = {
    .open = open_module,
    .close = close_module,
    .check_settings = check_settings,
    .key_row = &jwt_keys_row,
    .carry_over = jwt_keys_carry_over,
    .routes = routes,
};
