/* The sessions of this server, and how the writer learns of them: all of them at first and after
 * any failure, and then the changes. */
#include <stdio.h>

#include "cmd/server/publish/presence_parts.h"
#include "mesh/base/mem.h"
#include "mesh/format/json_writer.h"

#define RETRY_MS 250

enum { NOTE_CHANGES = 1, NOTE_DUE = 2 };

/* Reports do not wait for each other, because registrations must be able to follow them. */
struct report {
    struct list_node link;
    struct presences *presences;
    struct peer_call *call;
};

static void end_report(struct report *r)
{
    list_remove(&r->link);
    mem_free(r);
}

static void forget_writer(struct reporter *all)
{
    while (!list_is_empty(&all->calls)) {
        struct report *r = CONTAINER(all->calls.next, struct report, link);

        peers_cancel(r->call);
        end_report(r);
    }
    str_free(all->writer);
    all->writer = STR_NONE;
}

static void on_answer(void *arg, const struct peer_answer *answer)
{
    struct reporter *all = &((struct report *)arg)->presences->reporter;

    end_report(arg);
    if (!answer->err)
        return;
    forget_writer(all);
    timer_in(&all->timer, RETRY_MS);
}

static void write_session(struct presences *p, struct json_writer *w, struct str host_id)
{
    const struct attendance *a = map_get(&p->reporter.sessions, host_id);
    char text[ADDR_TEXT_MAX];

    json_object(w, NULL);
    json_str(w, "id", host_id);
    if (a->from.family)
        json_cstr(w, "address", addr_format_ip(&a->from, text));
    json_str_if(w, "network", str_from(a->network));
    json_int(w, "ageMs", loop_now_ms(p->server->loop) - a->since_ms);
    json_flag(w, "left", a->has_left);
    departure_write(w, a->how);
    json_flag(w, "over", a->is_over);
    json_flag(w, "wasStopped", a->was_stopped);
    json_end(w);
}

static void forget_changes(struct reporter *all)
{
    const struct map_entry *e;

    for (size_t i = 0; (e = map_each(&all->changed, &i));) {
        const struct attendance *a = map_get(&all->sessions, e->key);

        if (a->is_over)
            mem_free(map_del(&all->sessions, e->key));
    }
    map_done(&all->changed);
}

static void send_report(struct presences *p)
{
    const struct store_server *writer = store_writer(p->server->store);
    struct reporter *all = &p->reporter;
    bool is_whole = all->writer.n == 0;
    const struct map_entry *e;
    struct report *r;
    struct buf b;
    struct json_writer w = json_writer(&b);

    if (p->judge.job.is_running || !writer || writer->is_self)
        return;
    buf_init(&b, PEERS_BODY_BYTES);
    json_object(&w, NULL);
    json_bool(&w, "whole", is_whole);
    json_array(&w, "hosts");
    for (size_t i = 0; (e = map_each(is_whole ? &all->sessions : &all->changed, &i));)
        write_session(p, &w, e->key);
    json_end(&w);
    json_end(&w);
    forget_changes(all);
    if (is_whole)
        all->writer = str_copy(str_from(writer->id));
    r = MEM_NEW(struct report);
    r->presences = p;
    list_push(&all->calls, &r->link);
    r->call = peers_call_writer(p->server->peers,
                                &(struct peer_question){.route = REPORT_ROUTE,
                                                        .body = buf_str(&b),
                                                        .timeout_ms = REPORT_SILENT_MS},
                                on_answer, r);
    buf_done(&b);
    timer_in(&all->timer, REPORT_EVERY_MS);
}

void presence_report(struct presences *p)
{
    if (p->reporter.changed.count > 0 || p->reporter.writer.n == 0)
        send_report(p);
}

/* After a failure only the timer sends, so that changes do not each cause a whole report. */
static void run(struct task *t, unsigned notes)
{
    struct presences *p = CONTAINER(t, struct presences, reporter.task);

    if ((notes & NOTE_DUE) || (p->reporter.writer.n > 0 && p->reporter.changed.count > 0))
        send_report(p);
}

void reporter_follow_writer(struct presences *p)
{
    const struct store_server *writer = store_writer(p->server->store);
    struct reporter *all = &p->reporter;

    if (p->judge.job.is_running)
        forget_changes(all);
    if (writer && str_eq(all->writer, str_from(writer->id)))
        return;
    forget_writer(all);
    task_wake(&all->task, NOTE_DUE);
}

static void note_change(struct presences *p, struct str host_id, struct attendance *a)
{
    struct reporter *all = &p->reporter;

    if (!p->judge.job.is_running) {
        map_put(&all->changed, host_id, all);
        task_wake(&all->task, NOTE_CHANGES);
        return;
    }
    claims_take(p, &p->claims.self, host_id, a);
    if (a->is_over)
        mem_free(map_del(&all->sessions, host_id));
}

void presence_connected(struct presences *p, struct str host_id, const struct addr *from,
                        struct str network, bool was_stopped)
{
    struct attendance *a = MEM_NEW(struct attendance);

    *a = (struct attendance){
        .from = *from, .since_ms = loop_now_ms(p->server->loop), .was_stopped = was_stopped};
    (void)snprintf(a->network, sizeof(a->network), "%.*s", STR_ARG(network));
    mem_free(map_put(&p->reporter.sessions, host_id, a));
    note_change(p, host_id, a);
}

void presence_gained(struct presences *p, struct str host_id)
{
    struct attendance *a = map_get(&p->reporter.sessions, host_id);

    if (!a || a->is_over) {
        presence_connected(p, host_id, &(struct addr){0}, STR_NONE, false);
        return;
    }
    a->has_left = false;
    note_change(p, host_id, a);
}

void presence_left(struct presences *p, struct str host_id, enum departure how)
{
    struct attendance *a = map_get(&p->reporter.sessions, host_id);

    if (!a)
        return;
    a->how = a->has_left ? a->how : how; /* an agent that has said why may be cut off */
    a->has_left = true;
    note_change(p, host_id, a);
}

void presence_lost(struct presences *p, struct str host_id)
{
    struct attendance *a = map_get(&p->reporter.sessions, host_id);

    if (!a)
        return;
    a->is_over = true;
    note_change(p, host_id, a);
}

void reporter_init(struct presences *p)
{
    struct reporter *all = &p->reporter;

    map_init(&all->sessions);
    map_init(&all->changed);
    list_init(&all->calls);
    task_init(&all->task, p->server->loop, run);
    timer_init(&all->timer, &all->task, NOTE_DUE);
    task_wake(&all->task, NOTE_DUE);
}

void reporter_done(struct presences *p)
{
    struct reporter *all = &p->reporter;
    const struct map_entry *e;

    forget_writer(all);
    for (size_t i = 0; (e = map_each(&all->sessions, &i));)
        mem_free(e->value);
    map_done(&all->sessions);
    map_done(&all->changed);
    timer_stop(&all->timer);
    task_forget(&all->task);
}
