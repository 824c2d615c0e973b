/* The configuration: changes are collected until a commit, which is applied and acknowledged, or
 * refused. The agent goes back to older rules only if the server says that an administrator has
 * agreed. */
#include <stdio.h>

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/revoked_hosts.h"
#include "cmd/agent/link/kept_rules.h"
#include "cmd/agent/link/session.h"
#include "cmd/agent/state/coverage.h"
#include "cmd/agent/state/reserve.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/resource_sum.h"
#include "mesh/catalog/service_table.h"
#include "mesh/catalog/sketch.h"
#include "mesh/format/json.h"
#include "mesh/os/log.h"
#include "proxy/proxy.h"

#define HOSTS_RETURN_MS (2 * BACKOFF_OUTAGE_MS) /* also those that the server has forgotten */

static void find_sum(const struct resources *r, char out[RESOURCE_SUM_HEX])
{
    struct resource_sum sum = {0};

    resource_sum_add_all(&sum, r);
    resource_sum_print(&sum, out);
}

static void add_to_sketch(void *sketch, struct str key, uint64_t id)
{
    (void)key;
    sketch_add(sketch, id);
}

static void write_sketch(const struct resources *held, struct json_writer *w)
{
    size_t count = held->by_key.count + service_table_count(held->known);
    struct sketch sketch;

    if (count < SKETCH_SET_MIN)
        return;
    sketch_init(&sketch, count);
    resources_each_id(held, add_to_sketch, &sketch);
    sketch_write(&sketch, w, "sketch");
}

void commit_write_state(const struct link *l, struct json_writer *w)
{
    const struct agent_state *a = l->agent;
    char sum[RESOURCE_SUM_HEX];

    json_cstr(w, "epoch", a->epoch ? a->epoch : "");
    json_uint(w, "revision", a->revision);
    json_str_if(w, stamp_is_foreign(&l->stamp) ? "foreignStamp" : "stamp", l->stamp.text);
    json_str_if(w, "left", l->stamp.left);
    json_uint(w, "storeSeq", stamp_store_seq(&l->stamp, str_from(a->epoch)));
    find_sum(&a->held, sum);
    json_cstr(w, "sum", sum);
    if (!l->needs_whole)
        write_sketch(&a->held, w);
    revoked_hosts_write_hello(l->revoked_hosts, w);
}

static bool is_same_epoch(const struct link *l)
{
    return l->agent->epoch && str_eq(str_from(l->epoch), str_from(l->agent->epoch));
}

/* Take no rules in this session: a later revision of that server may lack the same changes. */
static void mark_diverged(struct link *l)
{
    if (l->uplink.is_diverged)
        return;
    l->uplink.is_diverged = true;
    log_warn("the server may be behind its hosts, keeping revision %llu",
             (unsigned long long)l->agent->revision);
    agent_notify(l->agent, AGENT_STATUS_CHANGED);
    if (!l->hold.is_on && l->server_count > 1) /* another may be current */
        timer_in(&l->retry, backoff_next_ms(&l->backoff));
    if (coverage_is_pending(l->agent->coverage)) /* callers must not be sent to those services */
        link_register(l);
}

/* 0 from a server that is the only one. */
static uint64_t store_seq_of(const struct node *msg)
{
    uint64_t seq;

    return str_uint(node_text(msg, "storeSeq"), 0, UINT64_MAX, &seq) ? seq : 0;
}

static uint64_t own_store_seq(const struct link *l)
{
    return stamp_store_seq(&l->stamp, str_from(l->epoch));
}

/* Health, ejections and the like change no revision, so revisions alone do not show this. */
static bool is_behind(const struct link *l, const struct node *commit)
{
    return !l->hold.is_agreed && store_seq_of(commit) && store_seq_of(commit) < own_store_seq(l);
}

struct dropping {
    struct sketch_difference ids;
    struct resources *from;
};

static void drop_if_named(void *arg, struct str key, uint64_t id)
{
    struct dropping *d = arg;

    if (sketch_difference_take(&d->ids, id))
        resources_del(d->from, key);
}

/* Drop the resources that the welcome names, or else all. */
static void reset_pending(struct link *l, const struct node *welcome)
{
    struct dropping d = {.from = &l->pending};

    resources_done(&l->pending);
    if (!node_get(welcome, STR("drop")) ||
        !sketch_difference_read(node_text(welcome, "drop"), &d.ids))
        return;
    resources_copy(&l->pending, &l->agent->held);
    resources_each_id(&l->agent->held, drop_if_named, &d);
}

void commit_on_welcome(struct link *l, const struct node *msg)
{
    l->hold = (struct link_hold){.is_on = node_is_true(msg, "held"),
                                 .is_agreed = node_is_true(msg, "agreed")};
    mem_free(l->epoch);
    l->epoch = str_dup(node_text(msg, "epoch"));
    if (!is_same_epoch(l) && !l->hold.is_agreed && !node_is_true(msg, "diverged") &&
        stamp_is_retired_epoch(&l->stamp, str_from(l->epoch))) {
        link_fail(l, "this server has the state from before a restore or recovery: stop it, or "
                     "to follow it, run weft join NEW-TOKEN --again --start here");
        return;
    }
    (void)snprintf(l->server_name, sizeof(l->server_name), "%.*s",
                   STR_ARG(node_text(msg, "server")));
    if (node_is_true(msg, "reset"))
        reset_pending(l, msg);
    l->uplink.is_up = true;
    if (loop_now_ms(l->agent->loop) - l->uplink.down_ms >= UPLINK_OUTAGE_MS)
        l->uplink.back_ms = loop_now_ms(l->agent->loop);
    proxy_set_has_server(l->agent->proxy, true);
    if (!node_is_true(msg, "reset") || l->hold.is_on) /* else after the commit, which may fail */
        backoff_reset(&l->backoff);
    l->uplink.problem[0] = 0;
    log_info("server connected server=%s in_sync=%d", l->server_name, !node_is_true(msg, "reset"));
    if (node_is_true(msg, "diverged"))
        mark_diverged(l);
    else if (node_get(msg, STR("stamp")) && !is_behind(l, msg))
        stamp_set_with_seq(&l->stamp, node_text(msg, "stamp"), str_from(l->epoch),
                           store_seq_of(msg));
    if (!node_is_true(msg, "reset") && coverage_confirm(l->agent->coverage))
        agent_notify(l->agent, AGENT_REFUSALS_CHANGED);
    certs_request_missing(l->options.certs);
}

void commit_on_changes(struct link *l, const struct node *msg)
{
    const struct node *items = node_get(msg, STR("items"));
    struct buf text;

    buf_init(&text, LIMIT_SYNC_FRAME_BYTES);
    for (const struct node *n = items ? items->first : NULL; n; n = n->next) {
        const struct node *value = node_get(n, STR("value"));
        struct str key = node_text(n, "key");

        if (!value || value->kind == NODE_NULL) {
            resources_del(&l->pending, key);
            continue;
        }
        buf_clear(&text);
        json_write(value, 0, &text);
        resources_put(&l->pending, key, buf_str(&text));
    }
    buf_done(&text);
}

static void answer_commit(struct link *l, uint64_t seq, uint64_t revision, const struct findings *f)
{
    struct buf b, errors;
    struct json_writer w = link_begin_message(&b, f ? MESSAGE_NACK : MESSAGE_ACK);

    json_uint(&w, "seq", seq);
    json_uint(&w, "revision", revision);
    if (f) {
        buf_init(&errors, LIMIT_SYNC_FRAME_BYTES);
        findings_json(f, SEVERITY_ERROR, &errors);
        b.failed |= errors.failed;
        json_raw(&w, "errors", buf_str(&errors));
        buf_done(&errors);
    }
    link_end_message(l, &w);
}

void link_acknowledge(struct link *l)
{
    if (!l || !l->ack.is_due)
        return;
    l->ack.is_due = false;
    if (l->ack.reported != l->ack.revision) /* a command that waits for it reads them next */
        link_send_problems(l);
    l->ack.reported = l->ack.revision;
    answer_commit(l, l->ack.seq, l->ack.revision, NULL);
}

/* Is everything here that the server has sent? */
static bool is_complete(const struct link *l, const struct node *commit)
{
    char sum[RESOURCE_SUM_HEX];

    find_sum(&l->pending, sum);
    return str_eq(node_text(commit, "sum"), str_from(sum));
}

/* A server without contact to etcd sends no "diverged", so the numbers are compared too. */
static bool is_rollback(const struct link *l, uint64_t revision)
{
    return l->uplink.is_diverged ||
           (is_same_epoch(l) && !l->hold.is_agreed && revision < l->agent->revision);
}

static void refuse_rollback(struct link *l, uint64_t seq, uint64_t revision)
{
    struct buf b;
    struct json_writer w = link_begin_message(&b, MESSAGE_NACK);

    mark_diverged(l);
    json_uint(&w, "seq", seq);
    json_uint(&w, "revision", revision);
    json_array(&w, "errors");
    json_object(&w, NULL);
    json_strf(&w, "detail", "the server's database lacks revision %llu, which the host has",
              (unsigned long long)l->agent->revision);
    json_end(&w);
    json_end(&w);
    link_end_message(l, &w);
}

/* ---- while the server holds back its rules ---- */

static void report_kept(struct link *l)
{
    struct buf b;
    struct json_writer w = link_begin_message(&b, MESSAGE_KEPT);
    const uint64_t digest = kept_rules_write(&l->agent->held, &l->pending, &w);

    if (l->hold.has_reported && digest == l->hold.digest) {
        buf_done(&b);
        return;
    }
    l->hold.has_reported = true;
    l->hold.digest = digest;
    link_end_message(l, &w);
}

/* The rules of a service that the host has begun to call come from the reserve. */
static void add_subscriptions(const struct agent_state *a, struct resources *to)
{
    const struct map_entry *e;
    struct map keys = {0};
    struct arena scratch;

    arena_init(&scratch);
    for (size_t i = 0; (e = map_each(&a->subscriptions, &i));) {
        if (!map_get(&to->by_key, arena_printf(&scratch, "endpoints/%.*s", STR_ARG(e->key))))
            map_put(&keys, e->key, &keys);
    }
    if (keys.count > 0)
        reserve_add(a->reserve, &keys, to);
    map_done(&keys);
    arena_done(&scratch);
}

static int take_instances(struct link *l, struct findings *f)
{
    struct agent_state *a = l->agent;
    const bool is_early = loop_wall_ms(a->loop) - l->since_ms < HOSTS_RETURN_MS;
    struct resources next;

    resources_init(&next);
    resources_copy(&next, &a->held);
    add_subscriptions(a, &next);
    l->hold.awaits_hosts = kept_rules_take_instances(&l->pending, is_early, &next);
    resources_pack(&next, str_from(a->member.domain));
    if (l->options.commit(a->owner, &next, str_from(l->epoch), a->revision, f) == 0)
        return 0;
    resources_done(&next);
    return -1;
}

static void take_instances_again(struct link *l)
{
    struct findings ignored; /* the endpoints stay as they are */
    struct arena a;

    arena_init(&a);
    findings_init(&ignored, &a);
    (void)take_instances(l, &ignored);
    arena_done(&a);
}

/* ---- commits ---- */

static void acknowledge(struct link *l, uint64_t seq, uint64_t revision)
{
    l->ack.is_due = true;
    l->ack.seq = seq;
    l->ack.revision = revision;
    if (l->options.is_in_force(l->agent->owner))
        link_acknowledge(l);
}

void commit_on_commit(struct link *l, const struct node *msg)
{
    struct findings f;
    struct arena a;
    struct resources copy;
    uint64_t seq = 0, revision = 0;

    if (l->withdrawn)
        return;
    arena_init(&a);
    findings_init(&f, &a);
    resources_pack(&l->pending, str_from(l->agent->member.domain));
    if (!str_uint(node_text(msg, "seq"), 0, UINT64_MAX, &seq) ||
        !str_uint(node_text(msg, "revision"), 0, UINT64_MAX, &revision) || !is_complete(l, msg)) {
        l->needs_whole = true;
        link_fail(l, "the server and this agent do not agree on what was sent; asking again");
    } else if (is_behind(l, msg)) {
        link_fail(l, "the server has older state than this host; trying another");
    } else if (l->hold.is_on && is_same_epoch(l)) {
        if (take_instances(l, &f))
            answer_commit(l, seq, revision, &f);
        else
            acknowledge(l, seq, revision);
        report_kept(l);
    } else if (is_rollback(l, revision)) {
        refuse_rollback(l, seq, revision);
        report_kept(l);
    } else {
        struct str former = is_same_epoch(l) ? STR_NONE : arena_str(&a, str_from(l->agent->epoch));

        backoff_reset(&l->backoff);
        l->needs_whole = false;
        resources_init(&copy);
        resources_copy(&copy, &l->pending);
        if (l->options.commit(l->agent->owner, &copy, str_from(l->epoch), revision, &f)) {
            struct err err;

            (void)findings_err(&f, &err);
            log_error("revision %llu cannot be built, keeping revision %llu: %s",
                      (unsigned long long)revision, (unsigned long long)l->agent->revision,
                      err.text);
            resources_done(&copy);
            answer_commit(l, seq, revision, &f);
        } else {
            if (former.n > 0)
                stamp_retire_epoch(&l->stamp, former);
            stamp_set_with_seq(&l->stamp, node_text(msg, "stamp"), str_from(l->epoch),
                               store_seq_of(msg));
            l->hold.is_agreed = false;
            acknowledge(l, seq, revision);
        }
    }
    arena_done(&a);
}

void commit_on_servers(struct link *l, const struct node *msg)
{
    if (is_same_epoch(l) && store_seq_of(msg) > own_store_seq(l))
        stamp_set_with_seq(&l->stamp, l->stamp.text, str_from(l->epoch), store_seq_of(msg));
}

void commit_on_pong(struct link *l, const struct node *msg)
{
    uint64_t revision;

    stamp_retry(&l->stamp);
    if (l->hold.awaits_hosts && !l->withdrawn)
        take_instances_again(l);
    if (!str_uint(node_text(msg, "revision"), 0, UINT64_MAX, &revision) || !is_same_epoch(l) ||
        is_rollback(l, revision))
        return;
    l->agent->revision = revision;
    stamp_set(&l->stamp, node_text(msg, "stamp"));
    agent_notify(l->agent, AGENT_STATUS_CHANGED);
}
