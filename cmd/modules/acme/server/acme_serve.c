/* Answers the challenges of an order, at the gateways or in DNS. */
#include "cmd/modules/acme/server/acme_parts.h"

#include "cmd/modules/acme/server/acme_challenge.h"
#include "cmd/modules/acme/server/acme_dns.h"
#include "cmd/modules/acme/server/acme_rows.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "pki/key.h"

#define SERVED_MS 500 /* between checks whether gateways have the response */

static bool is_credential_of(const struct object *o, const struct acme_item *i)
{
    struct str name = i->name, ns;

    return acme_of(o) && str_cut(&name, '/', &ns) && str_eq(o->meta.ns, ns) &&
           str_eq(o->meta.name, name);
}

/* The record of a DNS-01 challenge. */
struct txt_record {
    struct acme_item *item;
    const struct acme_host *host;
    struct acme_record *record;
    int64_t wait_ms;  /* for it to reach all name servers */
    int64_t ready_ms; /* when that is over; 0: it is being added */
    struct err err;
    struct txt_record *next;
};

static void remove_records(struct acme_item *i)
{
    for (struct txt_record *r; (r = i->records);) {
        i->records = r->next;
        acme_dns_remove(r->record);
        mem_free(r);
    }
}

static void end_challenge(struct acme_item *i)
{
    peers_cancel(i->call);
    i->call = NULL;
    i->is_spreading = false;
    i->awaited = NULL;
    timer_stop(&i->timer);
    task_forget(&i->task);
}

void acme_stop_serving(struct acme_item *i)
{
    end_challenge(i);
    remove_records(i);
}

static void await_record(struct acme_item *i)
{
    if (i->awaited && i->awaited->ready_ms)
        timer_in(&i->timer, MAX(i->awaited->ready_ms - loop_now_ms(i->all->server->loop), 0) + 1);
}

static void on_record_added(void *arg, const struct err *err)
{
    struct txt_record *r = arg;

    if (err)
        r->err = *err;
    r->ready_ms = loop_now_ms(r->item->all->server->loop) + (err ? 0 : r->wait_ms);
    await_record(r->item);
}

void acme_prepare(void *arg, const struct acme_challenge *c)
{
    struct acme_item *i = arg;
    const struct acme_zone *zone = acme_zone_find(i->all->server->settings.sections, c->host->name);
    struct txt_record *r = MEM_NEW(struct txt_record);

    *r = (struct txt_record){i, c->host, .wait_ms = zone->wait_ns / 1000000, .next = i->records};
    r->record =
        acme_dns_add(i->all->dns, zone, c->host->name, c->key_authorization, on_record_added, r);
    i->records = r;
}

/* Return the prepared record. Without one, records are added one at a time. */
static struct txt_record *record_for(struct acme_item *i, const struct acme_challenge *c)
{
    for (struct txt_record *r = i->records; r; r = r->next) {
        if (r->host == c->host)
            return r;
    }
    remove_records(i);
    acme_prepare(i, c);
    return i->records;
}

static int publish_response(struct acme_item *i, const struct acme_challenge *c, struct err *err)
{
    struct server_state *s = i->all->server;
    struct acme_scope scope = {0};
    struct buf text;
    int rc;

    scope.objects = publish_rules(s->publish, &scope.count);
    for (size_t k = 0; k < scope.count && !scope.credential; k++)
        scope.credential = is_credential_of(scope.objects[k], i) ? scope.objects[k] : NULL;
    if (!scope.credential)
        return err_set(err, ERR_INVALID, "the Credential changed during the order");
    buf_init(&text, LIMIT_OBJECT_BYTES);
    rc = acme_write_response(&scope, c, loop_wall_ms(s->loop), &text, err);
    if (rc == 0)
        rc = acme_challenge_write(s->store, i->name, buf_str(&text), err);
    if (rc == 0) {
        i->response_seq = store_seq(s->store);
        i->served_by_ms = loop_now_ms(s->loop) + SERVED_WAIT_MS;
        timer_in(&i->timer, SERVED_MS);
    }
    acme_wipe(buf_str(&text));
    buf_done(&text);
    return rc;
}

void acme_serve(void *arg, const struct acme_challenge *c)
{
    struct acme_item *i = arg;

    end_challenge(i);
    if (c->host->challenge == ACME_DNS) {
        acme_delete_challenge(i);
        i->awaited = record_for(i, c);
        await_record(i);
    } else if (publish_response(i, c, &i->unserved)) {
        task_wake(&i->task, NOTE_UNSERVED);
    }
}

void acme_answer_pushed(struct peer_request *r)
{
    const struct acme *a = r->owner;
    const bool is_pushed = sessions_are_synced(a->server) && !sessions_await_host(a->server);

    peer_answer(r, is_pushed ? STR("true") : STR("false"));
}

/* Go on when all gateways have the response, which the authority validates at once, or the new
 * certificate. The wait for a gateway that does not acknowledge, or a server that does not answer,
 * is bounded. */
static void on_pushed(void *arg, const struct peer_answer *answers, size_t count)
{
    struct acme_item *i = arg;
    const struct server_state *s = i->all->server;
    bool is_pushed = true;

    i->call = NULL;
    for (const struct peer_answer *one = answers; one < answers + count; one++) {
        const struct peer_server *server = peers_find(s->peers, one->server);

        if (server && server->is_live &&
            (one->err || one->seq < i->response_seq || !str_eq(one->body, STR("true"))))
            is_pushed = false;
    }
    if (!is_pushed && loop_now_ms(s->loop) < i->served_by_ms)
        timer_in(&i->timer, i->is_spreading ? SPREAD_MS : SERVED_MS);
    else if (i->is_spreading)
        i->is_spreading = false;
    else
        acme_order_served(i->order, NULL);
}

void acme_item_run(struct task *t, unsigned notes)
{
    struct acme_item *i = CONTAINER(t, struct acme_item, task);
    const struct txt_record *r = i->awaited;

    if (!notes || !(i->order || i->is_spreading))
        return;
    i->awaited = NULL;
    if (notes & NOTE_UNSERVED)
        acme_order_served(i->order, &i->unserved);
    else if (r)
        acme_order_served(i->order, r->err.code ? &r->err : NULL);
    else
        i->call = peers_ask_all(i->all->server->peers, &(struct peer_question){.route = ROUTE},
                                on_pushed, i);
}
