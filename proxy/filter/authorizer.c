/* The filter for AuthorizationPolicies of action CUSTOM, which calls an external authorizer
 * (ext_authz.h) or asks for a password. It runs first, so tokens and other policies see the request
 * as the authorizer edited it. Replies are those of Envoy.
 */
#include <stdatomic.h>

#include "mesh/base/limits.h"
#include "mesh/os/problems.h"
#include "proxy/auth/authorize.h"
#include "proxy/auth/passwords.h"
#include "proxy/auth/path.h"
#include "proxy/filter/ext_authz.h"
#include "proxy/filter/table.h"
#include "proxy/http/edge_headers.h"
#include "proxy/worker/worker.h"

struct authorizer_state {
    const struct policy_set *set; /* has the rule that matched */
    const struct authorization_rule *rule;
    struct field_edit *response;
    struct password_check *password; /* NULL: none has begun */
    int64_t asked_ms;
};

/* ---- the problem of a provider ---- */

#define RAISE_EVERY_MS 1000

/* When the problem was last raised, by a hash of the provider's name; 0: it is not raised. This
 * keeps the lock of the problems away from all but a few requests. */
static _Atomic int64_t raised_ms[64];

static void note_result(const struct filter_run *r, bool has_failed)
{
    const struct authorizer *a = r->instance->config;
    _Atomic int64_t *slot = &raised_ms[str_hash(a->name) % COUNT(raised_ms)];
    int64_t last_ms = atomic_load_explicit(slot, memory_order_relaxed),
            now_ms = r->chain->info->started_ms;

    if (!has_failed && last_ms) {
        atomic_store_explicit(slot, 0, memory_order_relaxed);
        problem_clear_on(a->name, PROBLEM_AUTHORIZER_FAILED);
    } else if (has_failed && (!last_ms || now_ms - last_ms >= RAISE_EVERY_MS)) {
        problem_raise_on(
            a->name, PROBLEM_AUTHORIZER_FAILED,
            "the authorizer \"%.*s\" at %.*s is unreachable, late or failing, so calls "
            "under its CUSTOM policies %s: check that service",
            STR_ARG(a->name), STR_ARG(a->host),
            a->fails_open ? "may pass unchecked" : "are refused");
        atomic_store_explicit(slot, now_ms, memory_order_relaxed);
    }
}

/* ---- refusing ---- */

static enum filter_verdict refuse(struct filter_run *r, enum outcome why, unsigned status,
                                  struct filter_answer *answer)
{
    const struct authorizer_state *state = (void *)r->state;

    policy_counts_add(&r->chain->worker->proxy->policies, state->set, state->rule, r->chain->info);
    filter_refusal(r, why, status, -1, answer);
    return FILTER_REPLY;
}

/* Refuse as a DENY rule would, because the provider cannot be used. */
static enum filter_verdict refuse_by_rule(struct filter_run *r, struct filter_answer *answer)
{
    const struct authorizer_state *state = (void *)r->state;
    struct stream_info *s = r->chain->info;

    s->policy = arena_printf(s->arena, "rbac_access_denied_matched_policy[%.*s]",
                             STR_ARG(state->rule->name));
    return refuse(r, OUTCOME_ACCESS_DENIED, 403, answer);
}

/* A limit or an error of this proxy, or a response that may be a denial: failOpen does not apply.
 */
static enum filter_verdict fail_closed(struct filter_run *r, struct filter_answer *answer)
{
    const struct authorizer *a = r->instance->config;

    return refuse(r, OUTCOME_AUTHORIZER_FAILED, a->error_status, answer);
}

/* The authorizer is unreachable or late, or reports an error of its own. */
static enum filter_verdict fail(struct filter_run *r, struct filter_answer *answer)
{
    const struct authorizer *a = r->instance->config;

    note_result(r, true);
    if (!a->fails_open)
        return fail_closed(r, answer);
    r->chain->info->flags |= RF_FO;
    return FILTER_CONTINUE;
}

/* ---- what an answer changes ---- */

static void edit_head(struct http_head *h, const struct field_edit *e)
{
    if (e->change == FIELD_REMOVED)
        http_remove(h, e->name);
    else if (e->change == FIELD_ADDED)
        http_add(h, e->name, e->value);
    else if (e->change == FIELD_SET ||
             (http_count(h, e->name) > 0) == (e->change == FIELD_SET_IF_PRESENT))
        http_set(h, e->name, e->value);
}

static bool set_path(struct filter_run *r, struct str path)
{
    for (size_t i = 0; i < path.n; i++) {
        if (!http_is_target_char(path.p[i]))
            return false;
    }
    return str_starts(path, STR("/")) &&
           path_normalise(snapshot_path_mode(r->chain->snap->root, r->chain->info->listener->kind),
                          path, r->chain->info->arena, &r->chain->head->path);
}

static bool set_authority(struct filter_run *r, struct str value)
{
    struct str copy = arena_str(r->chain->info->arena, value);

    return !http_check_authority((char *)(uintptr_t)copy.p, copy.n, &r->chain->head->authority);
}

/* False if the new path or host is invalid. */
static bool edit_request(struct filter_run *r, const struct ext_authz_answer *said)
{
    struct http_head *h = filter_edit(r);
    bool is_valid = true;

    for (const struct field_edit *e = said->request; e && is_valid; e = e->next) {
        edge_drop_spellings_of(h, e->name);
        if (!str_starts(e->name, STR(":")) && !str_eq(e->name, STR("host")))
            edit_head(h, e);
        else if (e->change != FIELD_REMOVED && str_eq(e->name, STR(":path")))
            is_valid = set_path(r, e->value);
        else if (e->change != FIELD_REMOVED &&
                 (str_eq(e->name, STR("host")) || str_eq(e->name, STR(":authority"))))
            is_valid = set_authority(r, e->value);
    }
    for (const struct field_edit *e = said->params; e; e = e->next)
        h->path = http_query_set(r->chain->info->arena, h->path, e->name,
                                 e->change == FIELD_SET ? e->value : STR_NONE);
    return is_valid;
}

/* ---- asking ---- */

static enum filter_verdict send_check(struct filter_run *r, const struct bytes *body, bool is_cut,
                                      struct filter_answer *answer)
{
    const struct authorizer *a = r->instance->config;
    const struct cluster *c = snapshot_cluster(r->chain->snap->root, a->cluster);
    struct stream_info *s = r->chain->info;
    struct http_head head;
    struct bytes sent;
    struct call_options o = {
        .cluster = c,
        .head = &head,
        .body = &sent,
        .timeout_ms = a->timeout_ms,
        .answer_max = EXT_AUTHZ_ANSWER_BYTES,
        .protocol = a->protocol == AUTHORIZER_GRPC || (c && c->http == CLUSTER_HTTP2)
                        ? UPSTREAM_HTTP2
                        : UPSTREAM_HTTP1,
        .host = a->host,
        .identity = s->listener->identity,
    };
    bool is_asked;

    if (!c) {
        note_result(r, true);
        return fail_closed(r, answer);
    }
    bytes_init(&sent);
    ext_authz_ask(a, s, body, is_cut, &head, &sent);
    is_asked = filter_call(r, &o);
    bytes_done(&sent);
    return is_asked ? FILTER_PAUSE : fail(r, answer);
}

static enum filter_verdict send_check_with_body(struct filter_run *r, struct filter_answer *answer)
{
    const struct authorizer *a = r->instance->config;
    const struct bytes *held = r->chain->body;
    enum filter_verdict v;
    struct bytes body;

    if (held->n > a->body_max && !a->may_cut_body)
        return refuse(r, OUTCOME_BODY_TOO_LONG, 413, answer);
    bytes_init(&body);
    bytes_share(&body, held, 0, MIN(held->n, a->body_max));
    v = send_check(r, &body, held->n > a->body_max, answer);
    bytes_done(&body);
    return v;
}

/* Did the call fail at a limit that a client can provoke? A response head that is too large counts
 * as a protocol error. The authorizer's own proxy marks the responses of its limits. */
static bool is_limit(const struct proxy_call *c)
{
    const struct stream *s = c->stream;

    return c->outcome == OUTCOME_OVERFLOW || c->outcome == OUTCOME_UPSTREAM_PROTOCOL ||
           (s && s->in_has_head && http_count(&s->in_head, STR("x-envoy-overloaded")) > 0);
}

static enum filter_verdict handle_check_response(struct filter_run *r, struct filter_answer *answer)
{
    struct authorizer_state *state = (void *)r->state;
    const struct stream *s = r->call->stream;
    struct ext_authz_answer said = {.verdict = EXT_AUTHZ_FAILED};

    if (!r->call->done)
        return FILTER_PAUSE;
    /* A denial counts even if the rest of its response does not arrive. */
    if (s && s->in_has_head)
        ext_authz_read(r->instance->config, &s->in_head, s->in_trailers, s->in_trailer_count,
                       &r->call->answer, r->chain->info->arena, &said);
    if (said.verdict == EXT_AUTHZ_ALLOWED && r->call->outcome != OUTCOME_ANSWERED)
        said.verdict = EXT_AUTHZ_FAILED;
    if (said.verdict == EXT_AUTHZ_INVALID)
        return fail_closed(r, answer);
    if (said.verdict == EXT_AUTHZ_FAILED)
        return is_limit(r->call) ? fail_closed(r, answer) : fail(r, answer);
    note_result(r, false);
    if (said.verdict == EXT_AUTHZ_ALLOWED) {
        if (r->chain->head && !edit_request(r, &said))
            return fail_closed(r, answer);
        state->response = said.response;
        return FILTER_CONTINUE;
    }
    refuse(r, OUTCOME_AUTHORIZER_DENIED, said.status, answer);
    answer->body = said.body;
    /* As in Envoy, the headers of a denial replace those of the reply, but not one another. */
    for (const struct field_edit *e = said.response; e; e = e->next) {
        if (e->change == FIELD_SET)
            http_remove(&answer->head, e->name);
    }
    for (const struct field_edit *e = said.response; e; e = e->next)
        http_add(&answer->head, e->name, e->value);
    return FILTER_REPLY;
}

/* ---- passwords ---- */

#define RETRY_MS_MIN 20

/* Say whether a condition that any client can provoke is to be reported again. */
static bool is_due(_Atomic int64_t *last_ms, int64_t now_ms)
{
    int64_t before_ms = atomic_load_explicit(last_ms, memory_order_relaxed);

    if (before_ms && now_ms - before_ms < RAISE_EVERY_MS)
        return false;
    atomic_store_explicit(last_ms, now_ms, memory_order_relaxed);
    return true;
}

static enum filter_verdict refuse_unchecked(struct filter_run *r, struct filter_answer *answer)
{
    static _Atomic int64_t noted_ms;

    if (is_due(&noted_ms, loop_now_ms(r->chain->worker->loop)))
        problem_raise_on(STR("passwords"), PROBLEM_NOTE,
                         "more passwords arrive than can be checked, so some logins get 503: look "
                         "for basic_auth_denied in the access log, and refuse those addresses in "
                         "the firewall");
    filter_refusal(r, OUTCOME_PASSWORD_UNCHECKED, 503, -1, answer);
    http_add(&answer->head, STR("retry-after"), STR("5"));
    return FILTER_REPLY;
}

static enum filter_verdict step_password(struct filter_run *r, struct filter_answer *answer)
{
    const struct authorizer_state *state = (void *)r->state;
    const struct authorizer *a = r->instance->config;
    const int64_t waited_ms = loop_now_ms(r->chain->worker->loop) - state->asked_ms,
                  left_ms = LIMIT_PASSWORD_WAIT_MS - waited_ms;
    const enum password_verdict v = password_check_step(state->password);

    if (v == PASSWORD_RIGHT) {
        filters_add_provider(r->chain, a->users_digest);
        return FILTER_CONTINUE;
    }
    if (v == PASSWORD_WRONG) {
        refuse(r, OUTCOME_WRONG_PASSWORD, 401, answer);
        http_add(&answer->head, STR("www-authenticate"),
                 arena_printf(r->chain->info->arena, "Basic realm=\"%.*s\", charset=\"UTF-8\"",
                              STR_ARG(a->realm)));
        return FILTER_REPLY;
    }
    if (left_ms <= 0)
        return refuse_unchecked(r, answer);
    /* The longer a request has waited for a place, the less often it looks. */
    filter_wait(r, v == PASSWORD_BUSY ? MIN(RETRY_MS_MIN + waited_ms / 4, left_ms) : left_ms);
    return FILTER_PAUSE;
}

static enum filter_verdict ask_for_password(struct filter_run *r, struct filter_answer *answer)
{
    static _Atomic int64_t missed_ms;
    struct authorizer_state *state = (void *)r->state;
    const struct authorizer *a = r->instance->config;
    const struct filter_chain *c = r->chain;

    state->asked_ms = loop_now_ms(c->worker->loop);
    if (a->user_count == 0 && is_due(&missed_ms, state->asked_ms))
        problem_raise_on(a->name, PROBLEM_PASSWORDS_MISSING,
                         "this host has no %.*s with users, so requests that need its password are "
                         "refused: run weft credential password on the server, and check that the "
                         "labels which the policy selects are granted",
                         STR_ARG(a->name));
    if (a->user_count == 0 || !c->head)
        return refuse_by_rule(r, answer);
    state->password = ARENA_NEW(c->info->arena, struct password_check);
    *state->password = (struct password_check){
        .authorizer = a,
        /* Several fields are joined, and are then no login. */
        .header = http_list(c->head, STR("authorization"), true, c->info->arena),
        .client = c->info->remote.family ? c->info->remote : c->info->client->remote,
        .loop = c->worker->loop,
        .task = c->task,
        .note = c->note};
    return step_password(r, answer);
}

/* ---- as a filter ---- */

/* Find an enforced rule that matches. Matches of dry runs are only counted. */
static bool find_rule(struct filter_run *r)
{
    const struct authorizer *a = r->instance->config;
    struct authorizer_state *state = (void *)r->state;

    for (size_t i = 0; i < a->rule_count; i++) {
        const struct policy_set *set = &a->rules[i];
        const struct authorization_rule *rule = set->is_tcp == (r->chain->info->stream == NULL)
                                                    ? authorize_find(set, r->chain->info)
                                                    : NULL;

        if (rule && set->is_dry_run)
            policy_counts_add(&r->chain->worker->proxy->policies, set, rule, r->chain->info);
        else if (rule)
            *state = (struct authorizer_state){.set = set, .rule = rule};
    }
    return state->rule != NULL;
}

static enum filter_verdict begin(struct filter_run *r, struct filter_answer *answer)
{
    const struct authorizer *a = r->instance->config;
    const struct listener *l = r->chain->info->listener;
    bool is_http = r->chain->info->stream != NULL, is_cut;
    struct bytes none;

    if (!find_rule(r))
        return FILTER_CONTINUE;
    if (authorize_refuses_address(r->chain->info) &&
        authorization_judge(r, l->policies, l->policy_count, answer) == FILTER_REPLY)
        return FILTER_REPLY;
    if (a->protocol == AUTHORIZER_PASSWORD)
        return ask_for_password(r, answer);
    if (a->protocol == AUTHORIZER_UNKNOWN || (a->protocol == AUTHORIZER_HTTP && !is_http))
        return refuse_by_rule(r, answer);
    if (a->pending.n > 0)
        return is_http ? FILTER_LATER : fail_closed(r, answer);
    filters_add_provider(r->chain, a->name);
    r->body_max = a->body_max + 1; /* one more, to detect a longer body */
    if (is_http && a->body_max > 0 && r->chain->body)
        return FILTER_BODY;
    /* The body of a request that is checked again has been forwarded. */
    is_cut = is_http && a->body_max > 0 && http_has_body(r->chain->head) &&
             r->chain->head->framing != HTTP_BODY_TUNNEL;
    if (is_cut && !a->may_cut_body)
        return fail_closed(r, answer);
    bytes_init(&none);
    return send_check(r, &none, is_cut, answer);
}

static enum filter_verdict resume(struct filter_run *r, struct filter_answer *answer)
{
    const struct authorizer_state *state = (void *)r->state;

    if (state->password)
        return step_password(r, answer);
    return r->call ? handle_check_response(r, answer) : send_check_with_body(r, answer);
}

static void on_end(struct filter_run *r)
{
    const struct authorizer_state *state = (void *)r->state;

    if (state->password)
        password_check_cancel(state->password);
}

static void respond(struct filter_run *r, struct http_head *h)
{
    const struct authorizer_state *state = (void *)r->state;

    for (const struct field_edit *e = state->response; e; e = e->next)
        edit_head(h, e);
}

const struct filter authorizer_filter = {
    .name = "authorizer",
    .state_bytes = sizeof(struct authorizer_state),
    .before_routing = true,
    .begin = begin,
    .resume = resume,
    .connection = begin,
    .response = respond,
    .end = on_end,
};
