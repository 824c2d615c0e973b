#include "cmd/server/upkeep/authority_renewal.h"

#include "cmd/server/certs/authority_row.h"
#include "cmd/server/certs/rotation.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/ca.h"
#include "store/records/ledger.h"

#define FIRST_MS 1000 /* the catalog, which names other meshes, is published by then */
#define CHECK_MS 60000
#define PAUSE_MS 3600000 /* after a rotation, so that weft ca back is not undone at once */

struct authority_renewal {
    struct server_state *server;
    struct job job;
    struct task task;
    struct timer timer;
    struct problem *problem;
};

static int begin(struct server_state *s, enum ca_end due, struct err *err)
{
    const struct ca_source source = {.trust_domain = str_from(s->settings.trust_domain),
                                     .new_root = due == CA_END_ROOT,
                                     .keeps_root_key = due == CA_END_ROOT,
                                     .is_automatic = true};
    const struct ledger_audit audit = {.now_ms = loop_wall_ms(s->loop),
                                       .actor = STR("server"),
                                       .source = STR("local"),
                                       .action = STR("authority.renew"),
                                       .object = STR("certificate authority"),
                                       .message = source.new_root ? STR("root and issuer")
                                                                  : STR("issuer")};
    struct secret record;
    int rc;

    secret_init(&record, CA_RECORD_MAX);
    rc = ca_begin(s->ca, &source, audit.now_ms, &record.buf, err) ||
         authority_row_write(s->store, ca_record(s->ca), secret_str(&record), &audit, err);
    secret_done(&record);
    return rc ? -1 : 0;
}

static enum ca_end find_due(const struct server_state *s)
{
    int64_t now_ms = loop_wall_ms(s->loop);
    struct ca_view v;

    ca_view(s->ca, &v);
    if (now_ms > v.since_ms - PAUSE_MS && now_ms < v.since_ms + PAUSE_MS &&
        now_ms < v.current->not_after_ms)
        return CA_END_LATER;
    return ca_renewal_due(s->ca, rotation_partner(s).n > 0, now_ms);
}

static void check(struct task *t, unsigned notes)
{
    struct authority_renewal *r = CONTAINER(t, struct authority_renewal, task);
    enum ca_end due = find_due(r->server);
    struct err err;

    (void)notes; /* there is one timer */
    if (!r->job.is_running)
        return;
    timer_in(&r->timer, CHECK_MS);
    if (due == CA_END_LATER || begin(r->server, due, &err) == 0) {
        problem_clear(&r->problem);
        return;
    }
    log_error("the certificate authority was not renewed, trying again: %s", err.text);
    problem_raise(&r->problem, PROBLEM_ROTATION_STUCK,
                  "the certificate authority was not renewed: %s; see weft ca status", err.text);
}

static void start_job(void *arg)
{
    timer_in(&((struct authority_renewal *)arg)->timer, FIRST_MS);
}

static void stop_job(void *arg)
{
    struct authority_renewal *r = arg;

    timer_stop(&r->timer);
    problem_clear(&r->problem);
}

struct authority_renewal *authority_renewal_new(struct server_state *s)
{
    struct authority_renewal *r = MEM_NEW(struct authority_renewal);

    r->server = s;
    task_init(&r->task, s->loop, check);
    timer_init(&r->timer, &r->task, 1);
    r->job = (struct job){.start = start_job, .stop = stop_job, .arg = r};
    jobs_add(&s->jobs, &r->job);
    return r;
}

void authority_renewal_free(struct authority_renewal *r)
{
    if (!r)
        return;
    jobs_remove(&r->server->jobs, &r->job);
    task_forget(&r->task);
    mem_free(r);
}
