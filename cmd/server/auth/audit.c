#include "cmd/server/auth/audit.h"

#include "cmd/server/auth/activity.h"
#include "cmd/server/auth/throttle.h"
#include "store/records/operator_rows.h"

/* Kinds of events at a time. A kind causes at most four rows an hour on average. */
#define KINDS_OF_OPERATOR  100u /* for each action */
#define KINDS_OF_SOURCE    8u   /* of strangers at one address, or of a lapsed credential */
#define KINDS_OF_STRANGERS 16u  /* of all together */

#define PATH_BYTES   200u
#define DETAIL_BYTES 1000u

/* Who makes a request. Unlike the actor of a row, it is the same for all processes of a user. */
struct principal {
    struct str name;
    bool is_operator; /* it has the role view, edit or admin */
    bool is_known;    /* it has that, or the secret of an expired or revoked credential */
};

static struct principal principal_of(const struct server_state *s, const struct serve_request *r,
                                     struct arena *a)
{
    struct principal p = {.is_operator = role_has_access(caller_of(s, r).role, ACCESS_VIEW)};
    struct operator_row row;
    struct err none;

    p.is_known = role_has_token(r) && role_find_credential(s, r, a, &row, &none) == 0;
    if (p.is_known)
        p.name = arena_printf(a, "credential %.*s", STR_ARG(row.id));
    else if (r->uid >= 0)
        p.name = arena_printf(a, "uid %lld", (long long)r->uid);
    else
        p.name = throttle_source(&r->peer, a);
    p.is_known |= p.is_operator;
    return p;
}

static struct str request_line(const struct serve_request *r, struct arena *a)
{
    return arena_printf(a, "%.*s %.*s", STR_ARG(str_sub(r->method, 0, 16)),
                        STR_ARG(str_sub(r->path, 0, PATH_BYTES)));
}

/* The paths that a stranger tries do not count as different events. */
static struct str kind_of(const struct principal *p, const struct serve_request *r,
                          const struct ledger_audit *row, struct arena *a)
{
    struct str object = p->is_known ? row->object : STR(""), sudo = STR("");

    if (p->is_operator)
        (void)http_get(r->head, STR("weft-sudo-user"), &sudo);
    return arena_printf(a, "%.*s\n%.*s\n%.*s\n%.*s\n%.*s\n%.*s\n%.*s\n%.*s", STR_ARG(row->action),
                        STR_ARG(p->name), STR_ARG(str_sub(sudo, 0, PATH_BYTES)),
                        STR_ARG(r->peer_uri), STR_ARG(throttle_source(&r->peer, a)),
                        STR_ARG(object), STR_ARG(row->verdict), STR_ARG(row->message));
}

static void add_event(const struct server_state *s, const struct serve_request *r,
                      const struct ledger_audit *row, bool may_repeat, struct arena *a)
{
    const struct principal p = principal_of(s, r, a);
    const struct activity_quota own = {
        arena_printf(a, "%.*s %.*s", STR_ARG(row->action), STR_ARG(p.name)),
        p.is_operator ? KINDS_OF_OPERATOR : KINDS_OF_SOURCE};
    struct activity_event event = {.row = *row, .quotas = {own}};

    if (!p.is_known) {
        event.quotas[0] = (struct activity_quota){STR("strangers"), KINDS_OF_STRANGERS};
        event.quotas[1] = own;
    }
    if (may_repeat)
        event.kind = kind_of(&p, r, row, a);
    activity_add(s->activity, &event);
}

void audit_refusal(const struct server_state *s, const struct serve_request *r, struct str verdict,
                   struct str detail)
{
    audit_job_refusal(s, r, verdict, detail, STR_NONE);
}

void audit_job_refusal(const struct server_state *s, const struct serve_request *r,
                       struct str verdict, struct str detail, struct str job)
{
    struct ledger_audit row;
    struct arena a;

    arena_init(&a);
    role_audit(s, r, "refused", &a, &row);
    if (job.n > 0)
        row.job = job;
    row.object = request_line(r, &a);
    row.verdict = verdict;
    row.message = str_sub(detail, 0, DETAIL_BYTES);
    add_event(s, r, &row, true, &a);
    arena_done(&a);
}

void audit_secret_read(const struct server_state *s, const struct serve_request *r,
                       struct str documents)
{
    struct ledger_audit row;
    struct arena a;

    arena_init(&a);
    role_audit(s, r, "secret.read", &a, &row);
    row.object = documents;
    row.message = request_line(r, &a);
    add_event(s, r, &row, true, &a);
    arena_done(&a);
}

void audit_console_login(const struct server_state *s, const struct serve_request *r,
                         struct str detail)
{
    struct ledger_audit row;
    struct arena a;

    arena_init(&a);
    role_audit(s, r, "console.login", &a, &row);
    row.object = STR("console");
    row.message = detail;
    add_event(s, r, &row, false, &a);
    arena_done(&a);
}

void audit_use(const struct server_state *s, const struct serve_request *r)
{
    char address[ADDR_TEXT_MAX];
    struct operator_row row;
    struct arena a;
    struct err none;

    arena_init(&a);
    if (role_credential(s, r, &a, &row, &none) == 0)
        activity_add_use(s->activity, row.id,
                         str_from(r->uid >= 0 ? "local" : addr_format_ip(&r->peer, address)));
    arena_done(&a);
}
