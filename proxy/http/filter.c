#include "proxy/http/filter.h"

#include "proxy/http/grpc.h"
#include "proxy/http/recheck.h"
#include "proxy/worker/worker.h"

/* ---- one run ---- */

static struct filter_run *run_new(struct filter_chain *c, const struct filter *f,
                                  const struct filter_instance *i)
{
    struct filter_run *r = arena_zalloc(c->info->arena, sizeof(*r) + f->state_bytes);

    r->chain = c;
    r->filter = f;
    r->instance = i;
    timer_init(&r->timer, c->task, c->note);
    if (c->last)
        c->last->next = r;
    else
        c->first = r;
    c->last = r;
    return r;
}

/* Stop the timer and close the call of a run. */
static void cancel_waits(struct filter_run *r)
{
    timer_stop(&r->timer);
    if (r->call)
        call_close(r->call);
    r->call = NULL;
}

const struct http_head *filter_keep_head(struct filter_chain *c)
{
    struct http_head *kept = ARENA_NEW(c->info->arena, struct http_head);

    http_head_share(kept, c->head, c->head->arena);
    if (!c->unedited)
        c->unedited = kept;
    return kept;
}

struct http_head *filter_edit(struct filter_run *r)
{
    if (!r->chain->unedited)
        filter_keep_head(r->chain);
    return r->chain->head;
}

void filters_add_provider(struct filter_chain *c, struct str name)
{
    struct filter_provider *p = ARENA_NEW(c->info->arena, struct filter_provider);

    *p = (struct filter_provider){.next = c->providers, .name = arena_str(c->info->arena, name)};
    c->providers = p;
}

bool filters_have_provider(const struct filter_chain *c, struct str name)
{
    const struct filter_provider *p = c->providers;

    while (p && !str_eq(p->name, name))
        p = p->next;
    return p != NULL;
}

void filter_wait(struct filter_run *r, int64_t ms)
{
    timer_in(&r->timer, ms);
}

bool filter_call(struct filter_run *r, const struct call_options *o)
{
    struct call_options mine = *o;

    mine.snap = r->chain->snap;
    mine.owner = r->chain->task;
    mine.note = r->chain->note;
    if (r->call)
        call_close(r->call);
    r->call = call_open(r->chain->worker, &mine);
    return r->call != NULL;
}

void filter_refusal(struct filter_run *r, enum outcome why, unsigned status, int grpc_status,
                    struct filter_answer *answer)
{
    const struct stream_info *s = r->chain->info;

    answer->why = why;
    answer->body = str_from(outcome_body(why));
    http_head_init(&answer->head, s->arena, false);
    answer->head.status = status;
    if (s->is_grpc && grpc_status >= 0)
        http_add(&answer->head, STR("grpc-status"), grpc_status_text(grpc_status));
}

/* ---- the chain ---- */

void filters_begin(struct filter_chain *c, const struct filter_list *listener,
                   const struct filter_list *route)
{
    c->lists[0] = listener;
    c->lists[1] = route;
    c->at[0] = c->at[1] = 0;
}

/* The next of both lists, by kind; NULL: there is none. */
static const struct filter_instance *next_instance(struct filter_chain *c)
{
    const struct filter_instance *best = NULL;
    size_t from = 0;

    for (size_t i = 0; i < COUNT(c->lists); i++) {
        const struct filter_list *l = c->lists[i];

        if (!l || c->at[i] == l->count || (best && best->kind <= l->items[c->at[i]].kind))
            continue;
        best = &l->items[c->at[i]];
        from = i;
    }
    if (best)
        c->at[from]++;
    return best;
}

static enum filter_verdict begin_next(struct filter_chain *c, bool before_routing,
                                      struct filter_answer *answer)
{
    const struct filter_instance *i;

    while ((i = next_instance(c))) {
        const struct filter *f = c->worker->proxy->filters[i->kind];
        enum filter_verdict (*begin)(struct filter_run *, struct filter_answer *) =
            c->info->stream ? f->begin : f->connection;
        enum filter_verdict v;

        if (!begin || (c->info->stream && f->before_routing != before_routing))
            continue;
        if (i->kind == FILTER_EXTENSION && c->head && !c->authorized)
            c->authorized = filter_keep_head(c);
        v = begin(run_new(c, f, i), answer);
        if (v != FILTER_CONTINUE)
            return v;
    }
    return FILTER_CONTINUE;
}

static void skip_rest(struct filter_chain *c)
{
    const struct filter_instance *i;

    while ((i = next_instance(c))) {
        const struct filter *f = c->worker->proxy->filters[i->kind];

        if (f->skip)
            f->skip(run_new(c, f, i));
    }
}

enum filter_verdict filters_step(struct filter_chain *c, bool before_routing,
                                 struct filter_answer *answer)
{
    enum filter_verdict v = c->waits;

    if (v != FILTER_CONTINUE) {
        if (!c->is_due)
            return v;
        c->is_due = false;
        v = c->last->filter->resume(c->last, answer);
        /* a reply may still refer to the call's response */
        if (v == FILTER_CONTINUE || v == FILTER_BODY)
            cancel_waits(c->last);
    }
    if (v == FILTER_CONTINUE)
        v = begin_next(c, before_routing, answer);
    if (v == FILTER_REPLY && before_routing && c->extensions)
        skip_rest(c);
    c->waits = v == FILTER_REPLY ? FILTER_CONTINUE : v;
    return v;
}

void filters_response(struct filter_chain *c, struct http_head *h)
{
    for (struct filter_run *r = c->first; r; r = r->next) {
        if (r->filter->response)
            r->filter->response(r, h);
    }
}

void filters_end(struct filter_chain *c)
{
    recheck_cancel(c);
    for (struct filter_run *r = c->first; r; r = r->next) {
        cancel_waits(r);
        if (r->filter->end)
            r->filter->end(r);
    }
    c->first = c->last = NULL;
    c->waits = FILTER_CONTINUE;
    c->is_due = false;
}

void filters_undo(struct filter_chain *c)
{
    filters_end(c);
    if (c->unedited)
        *c->head = *c->unedited;
    c->unedited = c->with_tokens = c->authorized = NULL;
    c->providers = NULL;
    c->revoked = OUTCOME_NONE;
}
