/* Transactions of the writer.
 *
 * Each one is guarded: it applies only if @last is the value that the copy ends with, and it
 * replaces
 * @last. So the copy that its compares were tested against was complete, and of several tries with
 * the same bytes at most one applies. A try without an answer may apply at any later time, and no
 * read can show that it will not. Only a guard that has failed can, so the same bytes are sent
 * until etcd answers them. The summary that comes with a failed guard tells whether an earlier try
 * won.
 */
#include "store/etcd/etcd_parts.h"

#include "mesh/base/random.h"

struct proposal *etcd_propose(struct etcd_store *e, uint64_t term, struct str sealed_last)
{
    struct proposal *p = &e->proposal;

    *p = (struct proposal){.is_open = true, .last = e->copy, .change.seq = e->copy.seq + 1};
    arena_init(&p->arena);
    buf_init(&p->request, ETCD_REQUEST_MAX);
    p->last.seq++;
    p->last.previous_id = e->copy.id;
    random_bytes(&p->last.id, sizeof(p->last.id));
    p->last.term = term;
    p->last.changed = 0;
    if (!etcd_omits(OMIT_GUARD))
        etcd_if_value(&p->request, layout_key(&e->layout, LAYOUT_LAST, STR_NONE, &p->arena),
                      sealed_last);
    return p;
}

void etcd_send_proposal(struct etcd_store *e)
{
    struct proposal *p = &e->proposal;

    p->sealed_last = layout_put_last(&e->layout, &p->last, &p->arena, &p->request);
    etcd_else_range(&p->request, layout_summary_span(&e->layout, &p->arena), 0);
    p->call = etcd_call_start(e->client, ETCD_TXN, buf_str(&p->request));
}

void etcd_drop_proposal(struct etcd_store *e)
{
    struct proposal *p = &e->proposal;

    if (!p->is_open)
        return;
    etcd_call_end(&p->call);
    buf_done(&p->request);
    arena_done(&p->arena);
    p->is_open = false;
}

/* ---- the outcome ---- */

void etcd_set_unknown(struct err *err, const char *why)
{
    if (etcd_omits(OMIT_UNKNOWN))
        (void)err_set(err, ERR_IO, "nothing was changed: %s", why);
    else
        (void)err_set(err, ERR_UNKNOWN,
                      "the change may or may not take effect, so look before you repeat it: %s",
                      why);
}

static enum etcd_outcome unknown(struct err *err, const char *why)
{
    etcd_set_unknown(err, why);
    return OUTCOME_FAILED;
}

/* `revision` 0: not known. The watchers may make the next proposal, so this one is closed first. */
static enum etcd_outcome apply(struct etcd_store *e, int64_t revision, struct err *err)
{
    struct proposal *p = &e->proposal;
    struct replica_change change = p->change;
    struct layout_last last = p->last;
    struct str sealed_last = p->sealed_last;
    struct arena a;
    int rc;

    arena_init(&a);
    arena_join(&a, &p->arena);
    etcd_drop_proposal(e);
    e->write_fault.trouble = ETCD_TROUBLE_NONE;
    rc = etcd_apply(e, &change, &last, sealed_last, MAX(revision, e->revision), err);
    arena_done(&a);
    if (rc == 0)
        return OUTCOME_APPLIED;
    (void)err_set(err, ERR_UNKNOWN, STORE_NOT_COPIED "%s", e->copy_fault.why.text);
    err->cause = CAUSE_NOT_COPIED;
    return OUTCOME_FAILED;
}

static enum etcd_outcome lose_role(struct etcd_store *e, const struct layout_summary *s,
                                   struct err *err)
{
    const struct proposal *p = &e->proposal;
    bool was_set_back = !s->has_last || s->last.seq < e->copy.seq;
    bool is_certain =
        !p->may_yet_apply || (!was_set_back && layout_descent(s, &p->last) == LAYOUT_DIVERGES);

    etcd_drop_proposal(e);
    e->candidacy.term = 0;
    e->wants_read = true;
    etcd_update_role(e);
    if (!is_certain)
        return unknown(err, "etcd no longer knows");
    (void)err_set(err, ERR_NOT_WRITER, "this server is no longer the writer: nothing was changed");
    return OUTCOME_FAILED;
}

/* etcd applies the transaction that exceeds its quota, and then refuses it. So the summary is read
 * after every refusal. */
static void check_refusal(struct etcd_store *e, const struct etcd_answer *answer)
{
    struct proposal *p = &e->proposal;

    etcd_fault_of_answer(&e->write_fault, &e->settings, answer);
    p->refusal = e->write_fault.why;
    p->may_yet_apply |= answer->status == ETCD_OK; /* but malformed */
    etcd_call_end(&p->call);
    p->call = etcd_read_summary(e->client, &e->layout);
    p->is_checking = true;
}

static enum etcd_outcome end_refusal(struct etcd_store *e, const struct layout_summary *s,
                                     struct err *err)
{
    struct proposal *p = &e->proposal;
    struct fault refusal = e->write_fault;
    enum etcd_outcome outcome;

    if (s && layout_descent(s, &p->last) == LAYOUT_DESCENDS) {
        outcome = apply(e, 0, err);
        e->write_fault = refusal;
        return outcome;
    }
    if (s && !p->may_yet_apply) {
        *err = p->refusal;
        (void)err_wrap(err, "nothing was changed");
        etcd_drop_proposal(e);
        return OUTCOME_FAILED;
    }
    etcd_call_end(&p->call);
    p->is_checking = false;
    p->may_yet_apply = true;
    p->resend_ms = etcd_now_ms() + ETCD_RETRY_MS;
    return OUTCOME_OPEN;
}

static enum etcd_outcome take_answer(struct etcd_store *e, const struct etcd_answer *answer,
                                     struct arena *a, struct err *err)
{
    struct proposal *p = &e->proposal;
    struct layout_summary summary;
    struct etcd_reply reply;
    bool is_read = answer->status == ETCD_OK &&
                   (p->is_checking ? etcd_read_range : etcd_read_txn)(answer->text, a, &reply);

    if (is_read)
        layout_read_summary(&e->layout, &reply, a, &summary);
    if (p->is_checking)
        return end_refusal(e, is_read ? &summary : NULL, err);
    p->may_yet_apply |= answer->was_retried;
    if (!is_read) {
        check_refusal(e, answer);
        return OUTCOME_OPEN;
    }
    if (reply.succeeded)
        return apply(e, reply.revision, err);
    if (layout_descent(&summary, &p->last) == LAYOUT_DESCENDS)
        return apply(e, 0, err);
    return lose_role(e, &summary, err);
}

static enum etcd_outcome settle(struct etcd_store *e, struct err *err)
{
    struct proposal *p = &e->proposal;
    const struct etcd_answer *answer;
    enum etcd_outcome outcome;
    struct arena a;

    if (!p->call && etcd_now_ms() >= p->resend_ms)
        p->call = etcd_call_start(e->client, ETCD_TXN, buf_str(&p->request));
    answer = p->call ? etcd_call_answer(p->call) : NULL;
    if (!answer)
        return OUTCOME_OPEN;
    arena_init(&a);
    outcome = take_answer(e, answer, &a, err);
    arena_done(&a);
    return outcome;
}

void etcd_proposal_step(struct etcd_store *e)
{
    struct err ignored;

    if (e->proposal.is_open && !e->queue.sent_ms)
        (void)settle(e, &ignored); /* its caller has left; a success reaches the watchers */
}

/* The change may have come by another server, for which etcd answers. */
static void name_writer(const struct etcd_store *e, struct err *why)
{
    if (e->summary.live_count > 1)
        (void)err_wrap(why, "on the writer %s", e->options.name);
}

static enum etcd_outcome stop_waiting(struct etcd_store *e, struct err *err)
{
    struct proposal *p = &e->proposal;
    struct err why = p->refusal;

    if (why.code == ERR_NONE)
        etcd_client_explain(e->client, &why);
    name_writer(e, &why);
    if (p->is_checking || p->may_yet_apply || !etcd_call_withdraw(&p->call)) {
        e->counts.unknown_commits++;
        return unknown(err, why.text);
    }
    etcd_drop_proposal(e);
    e->is_cut_off = true;
    (void)err_set(err, ERR_IO, "nothing was changed: %s", why.text);
    return OUTCOME_FAILED;
}

/* ---- commits ---- */

void etcd_send_commit(struct etcd_store *e)
{
    if (!etcd_omits(OMIT_GUARD))
        etcd_if_value(&e->proposal.request,
                      layout_key(&e->layout, LAYOUT_WRITER, STR_NONE, &e->proposal.arena),
                      e->candidacy.sealed_writer);
    etcd_client_pulse(e->client);
    etcd_send_proposal(e);
    e->counts.commits++;
}

enum etcd_outcome etcd_commit_outcome(struct etcd_store *e, int64_t sent_ms, bool blocks,
                                      struct err *err)
{
    int64_t until = sent_ms + ETCD_COMMIT_MS;
    enum etcd_outcome outcome;

    while ((outcome = settle(e, err)) == OUTCOME_OPEN && etcd_now_ms() < until) {
        if (!blocks)
            return OUTCOME_OPEN;
        (void)etcd_client_wait(e->client,
                               e->proposal.call ? until : MIN(until, e->proposal.resend_ms));
    }
    if (outcome == OUTCOME_OPEN)
        outcome = stop_waiting(e, err);
    task_wake(&e->task, 1); /* for the news of other calls */
    return outcome;
}

static int send_and_wait(struct etcd_store *e, struct err *err)
{
    int64_t start = etcd_now_ms();
    enum etcd_outcome outcome;

    etcd_send_commit(e);
    outcome = etcd_commit_outcome(e, start, true, err);
    e->counts.commit_ms += (uint64_t)(etcd_now_ms() - start);
    if (outcome != OUTCOME_APPLIED)
        return -1;
    e->current_ms = MAX(e->current_ms, start); /* the guard is as good as a barrier */
    return 0;
}

int etcd_check_ready(struct etcd_store *e, struct err *err)
{
    struct etcd_status status;

    if (e->role.is_writer && (!e->proposal.is_open || e->queue.sent_ms) && !e->is_cut_off)
        return 0;
    etcd_store_status(e, &status);
    if (!e->role.is_writer)
        return err_set(err, ERR_NOT_WRITER,
                       "this server is not the writer: nothing was changed%s%s",
                       status.trouble ? "; " : "", status.trouble ? status.why.text : "");
    if (!status.trouble)
        etcd_client_explain(e->client, &status.why);
    name_writer(e, &status.why);
    return err_set(err, status.trouble == ETCD_TROUBLE_FULL ? ERR_FULL : ERR_IO,
                   "nothing was changed: %s", status.why.text);
}

/* Add the planned change to the request, and to the sum of the rows. */
static int add_change(struct etcd_store *e, const struct store_txn *t, struct err *err)
{
    struct proposal *p = &e->proposal;
    const struct layout *l = &e->layout;

    for (size_t i = 0; i < p->change.count; i++) {
        const struct store_event *row = &p->change.events[i];
        struct store_kv old;

        if (store_get(e->store, row->key, &p->arena, &old, err))
            return -1;
        if (old.mod_seq)
            p->last.sum -= layout_row_sum(l, row->key, old.mod_seq);
        if (!row->deleted) {
            p->last.sum += layout_row_sum(l, row->key, row->seq);
            layout_put_row(l, row, &p->request);
        }
    }
    for (size_t i = 0; i < t->op_count; i++) {
        struct etcd_span span = layout_span(l, LAYOUT_DATA, t->ops[i].key, &p->arena);

        if (t->ops[i].kind == STORE_DELETE)
            span.end = STR_NONE;
        if (t->ops[i].kind != STORE_PUT)
            etcd_then_delete(&p->request, span);
    }
    p->last.changed = p->change.count;
    return 0;
}

int etcd_plan_commit(struct etcd_store *e, const struct store_txn *t, struct store_result *out,
                     struct err *err)
{
    struct proposal *p;

    if (etcd_check_ready(e, err))
        return -1;
    p = etcd_propose(e, e->candidacy.term, e->sealed_last);
    if (replica_plan(e->store, t, &p->arena, out, &p->change, err) == 0 &&
        add_change(e, t, err) == 0)
        return 0;
    etcd_drop_proposal(e);
    if (e->summary.live_count > 1) /* another server may have room */
        etcd_resign(&e->engine, ETCD_STALE_MS);
    return -1;
}

int etcd_commit_now(struct etcd_store *e, const struct store_txn *t, struct store_result *out,
                    struct err *err)
{
    struct store_result result;

    if (etcd_plan_commit(e, t, &result, err))
        return -1;
    if (e->proposal.change.count == 0)
        etcd_drop_proposal(e);
    else if (send_and_wait(e, err))
        return -1;
    *out = result;
    return 0;
}

int etcd_commit_closing(struct etcd_store *e, struct err *err)
{
    struct proposal *p;

    store_settle(e->store);
    if (etcd_check_ready(e, err))
        return -1;
    p = etcd_propose(e, e->candidacy.term, e->sealed_last);
    str_fit(p->last.successor, sizeof(p->last.successor), str_from(e->id));
    return send_and_wait(e, err);
}
