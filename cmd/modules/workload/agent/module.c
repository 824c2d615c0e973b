/* Workload identity in the agent: keeps the JWTs of services in files, and serves the SPIFFE
 * Workload API. */
#include "cmd/agent/local/parts.h"
#include "cmd/modules/workload/agent/jwts.h"
#include "cmd/modules/workload/agent/workload_api.h"
#include "cmd/modules/workload/common/service_jwt.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/message.h"
#include "mesh/document/settings.h"
#include "mesh/schema/identity.h"

/* Limit (Hosts): Keys jwt.NAME of one service. If exceeded: An error in the file. */
#define IDENTITY_JWTS_MAX 8u

struct workload_module {
    struct jwts *jwts;
    struct workload_api *api;
};

/* ---- the keys jwt.NAME and workload_api of services.d ---- */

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

static void check_service(const struct agent_settings *settings, const struct local_set *before,
                          const struct local_service *s, struct str file,
                          const struct settings_section *at, struct findings *f)
{
    const char *key = s->jwts.count ? "jwt" : "workload_api";

    check_jwts(s, file, at, f);
    if (gives_credentials(s) && (!s->calls.has_user || s->calls.unit.n))
        settings_report(f, file, at, key, FIND_CONFLICT,
                        "service %.*s: %s needs run_as, without unit, because the credentials are "
                        "given to a user; give the service a user of its own",
                        STR_ARG(s->name), key);
    if (gives_credentials(s) && settings->standalone_dir)
        settings_report(f, file, at, key, FIND_VALUE, "service %.*s: %s needs a server",
                        STR_ARG(s->name), key);
    for (size_t i = 0; i < before->service_count; i++) {
        const struct local_service *o = &before->services[i];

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

/* ---- life cycle ---- */

static void *open_module(struct agent_parts *a, struct err *err)
{
    struct workload_module *m = MEM_NEW(struct workload_module);

    (void)err; /* it cannot fail */
    m->jwts = jwts_new(a->state);
    m->api = workload_api_new(a->state, a->certs, m->jwts);
    return m;
}

static void close_module(void *self)
{
    struct workload_module *m = self;

    workload_api_free(m->api);
    jwts_free(m->jwts);
    mem_free(m);
}

static void on_event(void *self, enum module_event event)
{
    const struct workload_module *m = self;
    const bool has_new_services = event == MODULE_SNAPSHOT || event == MODULE_SERVICES;

    if (has_new_services)
        jwts_follow(m->jwts);
    if (has_new_services || event == MODULE_CERTS)
        workload_api_follow(m->api);
}

static void receive(void *self, const struct message *msg)
{
    const struct workload_module *m = self;

    if (msg->type == MESSAGE_JWT_KEYS)
        jwts_take_keys(m->jwts, msg->root);
}

const struct agent_module workload_agent = {
    .stage = MODULE_WITH_LINK,
    .open = open_module,
    .close = close_module,
    .on_event = on_event,
    .check_service = check_service,
    .receive = receive,
};
