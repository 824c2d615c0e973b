#include "proxy/http/recheck.h"

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "proxy/auth/authenticate.h"
#include "proxy/auth/authorize.h"
#include "proxy/http/admit.h"
#include "proxy/worker/worker.h"

enum { N_GO = 1, N_FILTER = 2, N_DEADLINE = 4 };

/* A copy of a request or connection, to be evaluated without changing the original. */
struct subject {
    struct arena arena;
    struct stream stream;
    struct stream_info info;
    struct connection_info client; /* only if its port has changed */
};

/* Calls to the authorizers that have not seen the request yet. */
struct recheck {
    struct task task;
    struct timer deadline;
    struct reap reap;
    struct filter_chain *origin;
    struct subject subject;
    struct filter_list authorizers;
    struct filter_chain chain;
};

static void subject_init(struct subject *s, const struct filter_chain *c, const struct listener *l,
                         const struct http_head *head)
{
    arena_init(&s->arena);
    s->info = *c->info;
    s->info.arena = &s->arena;
    s->info.rules = c->worker->snap->root;
    s->info.listener = l;
    s->info.request = NULL;
    s->info.policy = STR_NONE;
    s->info.stream = NULL;
    /* A connection at a former port counts as one at the service's present port. */
    if (l->kind == LISTENER_INBOUND && l->at.port != c->info->listener->at.port) {
        s->client = *c->info->client;
        s->client.original.port = l->at.port;
        s->info.client = &s->client;
    }
    /* A port that has become TCP has only rules for connections. */
    if (!head || l->protocol == APP_TCP)
        return;
    s->stream = (struct stream){0};
    http_head_share(&s->stream.in_head, head, &s->arena);
    s->info.stream = &s->stream;
}

static void revoke_chain(struct filter_chain *c, enum outcome why, struct str policy)
{
    c->revoked = why;
    c->info->policy = arena_str(c->info->arena, policy);
    task_wake(c->task, c->note);
}

/* ---- tokens and policies ---- */

static const struct http_head *authorized_head(const struct filter_chain *c)
{
    return c->authorized ? c->authorized : c->head;
}

static enum outcome check_tokens(const struct filter_chain *c, struct subject *s,
                                 struct authentication *result)
{
    const struct listener *l = s->info.listener;
    const struct authenticator a = {.rules = l->tokens,
                                    .rule_count = l->token_count,
                                    .now_s = s->info.started_wall_ms / 1000,
                                    .verify = tokens_verify,
                                    .arg = c->worker};
    struct http_head head;
    enum token_status status;

    http_head_share(&head, c->with_tokens ? c->with_tokens : authorized_head(c), &s->arena);
    status = authenticate(&a, &head, result);
    /* The old identity stands until the keys arrive, with the next snapshot. */
    if (status == TOKEN_KEYS_AWAITED)
        return OUTCOME_NONE;
    if (status != TOKEN_VALID) {
        s->info.policy = token_status_details(status, &s->arena);
        return OUTCOME_BAD_TOKEN;
    }
    s->info.token = authentication_facts(result);
    /* A rule that is new to the request may put claims into headers that policies read. */
    authentication_drop_outputs(a.rules, a.rule_count, &s->stream.in_head);
    authentication_apply(result, &s->stream.in_head);
    return OUTCOME_NONE;
}

struct trial {
    struct worker *worker;
    const struct stream_info *info;
};

static void note_trial(void *arg, const struct policy_set *set, const struct authorization_rule *r)
{
    const struct trial *t = arg;

    (void)r; /* only the caller is listed */
    policy_counts_add_open(&t->worker->proxy->policies, set, t->info,
                           loop_wall_ms(t->worker->loop));
}

static void check_policies(struct filter_chain *c, const struct listener *l)
{
    struct authentication result = {0};
    enum outcome why = OUTCOME_NONE;
    struct subject s = {0};
    struct trial trial = {c->worker, &s.info};

    subject_init(&s, c, l, authorized_head(c));
    if (s.info.stream)
        why = check_tokens(c, &s, &result);
    if (why == OUTCOME_NONE &&
        !authorize(l->policies, l->policy_count, &s.info, note_trial, &trial))
        why = OUTCOME_ACCESS_DENIED;
    if (why != OUTCOME_NONE)
        revoke_chain(c, why, s.info.policy);
    authentication_done(&result);
    arena_done(&s.arena);
}

/* ---- authorizers ---- */

static bool must_call(const struct filter_chain *c, const struct authorizer *a,
                      const struct stream_info *s)
{
    /* A password is checked again whenever the users change. */
    const struct str seen = a->protocol == AUTHORIZER_PASSWORD ? a->users_digest : a->name;

    if (a->protocol != AUTHORIZER_UNKNOWN && filters_have_provider(c, seen))
        return false;
    for (size_t i = 0; i < a->rule_count; i++) {
        const struct policy_set *set = &a->rules[i];

        if (!set->is_dry_run && set->is_tcp == !s->stream && authorize_find(set, s))
            return true;
    }
    return false;
}

static void free_recheck(struct reap *reap)
{
    mem_free(CONTAINER(reap, struct recheck, reap));
}

void recheck_cancel(struct filter_chain *c)
{
    struct recheck *r = c->recheck;

    if (!r)
        return;
    c->recheck = NULL;
    filters_end(&r->chain);
    snap_unref(r->chain.snap);
    arena_done(&r->subject.arena);
    timer_stop(&r->deadline);
    task_forget(&r->task);
    loop_reap(c->worker->loop, &r->reap, free_recheck);
}

/* The snapshot that has the provider's service restarts the check. */
static bool awaits_service(const struct recheck *r)
{
    for (size_t i = 0; i < r->authorizers.count; i++) {
        const struct authorizer *a = r->authorizers.items[i].config;

        if (a->pending.n > 0)
            return true;
    }
    return false;
}

static void run(struct task *t, unsigned notes)
{
    struct recheck *r = CONTAINER(t, struct recheck, task);
    struct filter_answer answer;
    enum filter_verdict v = FILTER_PAUSE;

    r->chain.is_due |= (notes & N_FILTER) != 0;
    if (!awaits_service(r))
        v = filters_step(&r->chain, true, &answer);
    if (v == FILTER_CONTINUE) {
        for (const struct filter_provider *p = r->chain.providers; p; p = p->next)
            filters_add_provider(r->origin, p->name);
        r->origin->info->flags |= r->subject.info.flags;
    } else if (v == FILTER_REPLY) {
        revoke_chain(r->origin, answer.why, r->subject.info.policy);
    } else if (notes & N_DEADLINE) {
        revoke_chain(r->origin, OUTCOME_AUTHORIZER_FAILED, STR_NONE);
    } else {
        return;
    }
    recheck_cancel(r->origin);
}

static void call_authorizers(struct filter_chain *c, const struct listener *l, int64_t deadline_ms)
{
    struct recheck *r = MEM_NEW(struct recheck);
    struct subject *s = &r->subject;

    subject_init(s, c, l, c->unedited ? c->unedited : c->head);
    if (s->info.stream)
        authentication_drop_outputs(l->tokens, l->token_count, &s->stream.in_head);
    r->authorizers.items = ARENA_ARRAY(&s->arena, l->authorizer_count, struct filter_instance);
    for (size_t i = 0; i < l->authorizer_count; i++) {
        if (must_call(c, &l->authorizers[i], &s->info))
            r->authorizers.items[r->authorizers.count++] =
                (struct filter_instance){FILTER_AUTHORIZER, &l->authorizers[i], 1};
    }
    if (r->authorizers.count == 0) {
        arena_done(&s->arena);
        mem_free(r);
        return;
    }
    r->origin = c;
    r->chain = (struct filter_chain){.worker = c->worker,
                                     .info = &s->info,
                                     .head = s->info.stream ? &s->stream.in_head : NULL,
                                     .snap = snap_ref(c->worker->snap),
                                     .task = &r->task,
                                     .note = N_FILTER};
    filters_begin(&r->chain, &r->authorizers, NULL);
    task_init(&r->task, c->worker->loop, run);
    timer_init(&r->deadline, &r->task, N_DEADLINE);
    timer_set(&r->deadline, deadline_ms);
    task_wake(&r->task, N_GO);
    c->recheck = r;
}

/* Does `l` lack the means to evaluate what the chain carries? */
static bool is_unreadable(const struct filter_chain *c, const struct listener *l)
{
    /* A gateway server that has become HTTP has no rules for a tunnel. */
    if (!c->head)
        return !listener_may_carry(l, true) && l->policy_count + l->authorizer_count > 0;
    return http_is_connect(c->head) && l->kind == LISTENER_INBOUND && l->protocol != APP_TCP &&
           !admit_takes_connect(l);
}

void recheck_begin(struct filter_chain *c, const struct listener *l)
{
    int64_t deadline_ms = loop_now_ms(c->worker->loop) + LIMIT_PENDING_MS;

    if (c->info->client->kind == LISTENER_OUTBOUND || c->revoked != OUTCOME_NONE)
        return;
    if (c->recheck && c->recheck->subject.info.listener == l)
        return;
    if (c->recheck && c->recheck->deadline.at_ms)
        deadline_ms = c->recheck->deadline.at_ms;
    recheck_cancel(c);
    if (!l || l->policy_count + l->token_count + l->authorizer_count == 0)
        return;
    if (l == c->info->listener) {
        /* The trial of another service may have emptied the list of callers. */
        if (!c->head && c->worker->snap->root->trials)
            check_policies(c, l);
        return;
    }
    if (is_unreadable(c, l))
        revoke_chain(c, OUTCOME_ACCESS_DENIED, STR("rbac_access_denied_matched_policy[none]"));
    else
        check_policies(c, l);
    if (c->revoked == OUTCOME_NONE && l->authorizer_count > 0)
        call_authorizers(c, l, deadline_ms);
}
