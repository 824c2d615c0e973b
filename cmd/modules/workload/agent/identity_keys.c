#include "cmd/modules/workload/agent/identity_keys.h"

#include "cmd/modules/workload/common/service_jwt.h"
#include "mesh/schema/identity.h"

static bool gives_credentials(const struct local_service *s)
{
    return s->jwts.count > 0 || s->has_workload_api;
}

/* Point a finding at one jwt.NAME, whose name may contain dots. */
static void point_at(struct finding *x, const struct settings_section *at, struct str name)
{
    const struct node *section = *(const struct node *const *)at->values;
    const struct node *n = node_get(node_get(section, STR("jwt")), name);

    if (n) {
        x->line = n->line;
        x->column = n->column;
    }
}

static void check_jwts(const struct local_service *s, struct str file,
                       const struct settings_section *at, struct findings *f)
{
    for (size_t i = 0; i < s->jwts.count; i++) {
        const struct label *jwt = &s->jwts.items[i];
        enum finding_code code = FIND_VALUE;
        struct err err;

        if (i == IDENTITY_JWTS_MAX) {
            code = FIND_LIMIT;
            (void)err_set(&err, ERR_LIMIT, "a service has at most %u JWTs", IDENTITY_JWTS_MAX);
        } else if (!identity_label_ok(jwt->key)) {
            (void)err_set(&err, ERR_INVALID, "a name has lower case letters, digits and '-'");
        } else if (service_jwt_check_audience(jwt->value, &err) == 0) {
            continue;
        }
        point_at(settings_report(f, file, at, "jwt", code, "service %.*s: jwt.%.*s: %s",
                                 STR_ARG(s->name), STR_ARG(jwt->key), err.text),
                 at, jwt->key);
    }
}

/* Instances share one folder, and the socket cannot tell them apart. */
static bool instances_agree(const struct local_service *a, const struct local_service *b)
{
    return str_eq(a->calls.user_name, b->calls.user_name) && str_eq(a->account, b->account) &&
           a->has_workload_api == b->has_workload_api && a->jwts.count == b->jwts.count &&
           labels_match(&a->jwts, &b->jwts);
}

void identity_keys_check(const struct local_service *s, const struct local_service *others,
                         size_t count, bool is_standalone, struct str file,
                         const struct settings_section *at, struct findings *f)
{
    const char *key = s->jwts.count ? "jwt" : "workload_api";

    check_jwts(s, file, at, f);
    if (gives_credentials(s) && (!s->calls.has_user || s->calls.unit.n))
        settings_report(f, file, at, key, FIND_CONFLICT,
                        "service %.*s: %s needs run_as, without unit, because the credentials are "
                        "given to a user; give the service a user of its own",
                        STR_ARG(s->name), key);
    if (gives_credentials(s) && is_standalone)
        settings_report(f, file, at, key, FIND_VALUE, "service %.*s: %s needs a server",
                        STR_ARG(s->name), key);
    for (const struct local_service *o = others; o < others + count; o++) {
        if (!str_eq(o->ns, s->ns) || !str_eq(o->name, s->name) ||
            !(gives_credentials(s) || gives_credentials(o)) || instances_agree(s, o))
            continue;
        settings_report(f, file, at, key, FIND_CONFLICT,
                        "service %.*s: all instances on a host must have the same run_as, account, "
                        "jwt.NAME and workload_api",
                        STR_ARG(s->name));
        return;
    }
}
