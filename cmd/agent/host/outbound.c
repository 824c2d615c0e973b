#include "cmd/agent/host/outbound.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/exclude.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/hash.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/text.h"
#include "mesh/compile/unknown.h"
#include "mesh/document/encode.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/kinds/kinds.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/server_account.h"
#include "proxy/rpc/fetch.h"

#define POLL_MS    500 /* during a trial */
#define FILE_BYTES (1u << 20)

enum state { STATE_MESH, STATE_TRIAL, STATE_KEPT, STATE_UNDONE };

static const char *const state_names[] = {[STATE_MESH] = "mesh",
                                          [STATE_TRIAL] = "trial",
                                          [STATE_KEPT] = "kept",
                                          [STATE_UNDONE] = "undone"};

struct outbound {
    struct agent_state *agent;
    struct task task;
    struct timer timer;
    struct fetch *fetch; /* a new connection to the server, under way */
    enum state state;
    int64_t until_ms;   /* the end of a trial; wall clock, to survive a restart */
    struct str scope;   /* the exclusions as text; owned */
    struct str because; /* the document or setting that requires it; owned */
    uint64_t version;   /* of that document; a new one allows a new trial. 0: unknown */
    char detail[512 + ERR_TEXT_MAX]; /* a sentence for the status */
    struct addr servers[CAPTURE_SERVERS_MAX];
};

/* ---- on disk ---- */

static const struct state_file file = {
    .name = "capture.json",
    .max_bytes = FILE_BYTES,
    .if_unusable =
        "the stored state of outbound capture is not used, what is wanted is on trial again",
    .if_unsaved = "the state of outbound capture is not kept, after a restart it is on trial again",
    .is_critical = true,
    .makes_folder = true,
};

static int save(const struct outbound *o, struct err *err)
{
    struct json_writer w;
    char path[PATH_MAX];
    struct buf text;
    int rc;

    if (o->state == STATE_MESH && file_is_absent(state_file_path(o->agent->files, file.name, path)))
        return 0;
    buf_init(&text, file.max_bytes);
    w = json_writer(&text);
    json_object(&w, NULL);
    json_cstr(&w, "outbound", state_names[o->state]);
    json_int(&w, "until", o->until_ms);
    json_strf(&w, "version", "%llu", (unsigned long long)o->version);
    json_str(&w, "scope", o->scope);
    json_str(&w, "because", o->because);
    json_end(&w);
    rc = state_file_save(o->agent->files, &file, &text, err);
    buf_done(&text);
    return rc;
}

static void load(struct outbound *o)
{
    struct state_json saved;
    const struct node *root = state_file_load(o->agent->files, &file, &saved);
    uint64_t until, version;

    if (root) {
        for (size_t i = 0; i < COUNT(state_names); i++) {
            if (str_eq(node_text(root, "outbound"), str_from(state_names[i])))
                o->state = (enum state)i;
        }
        str_free(o->scope);
        str_free(o->because);
        o->scope = str_copy(node_text(root, "scope"));
        o->because = str_copy(node_text(root, "because"));
        o->until_ms = str_uint(node_text(root, "until"), 0, INT64_MAX, &until) ? (int64_t)until : 0;
        o->version = str_uint(node_text(root, "version"), 0, UINT64_MAX, &version) ? version : 0;
    }
    state_json_done(&saved);
}

/* ---- a trial ---- */

static void explain_undone(struct outbound *o)
{
    (void)snprintf(o->detail, sizeof(o->detail),
                   "only connections to the mesh are captured, although %.*s wants all: that was "
                   "undone, because no new connection reached "
                   "the server while they were. To try again: weft agent confirm",
                   STR_ARG(o->because));
}

static void end(struct outbound *o, enum state state)
{
    o->state = state;
    o->detail[0] = 0;
    timer_stop(&o->timer);
    if (o->fetch)
        fetch_cancel(o->fetch);
    o->fetch = NULL;
    if (state == STATE_UNDONE)
        explain_undone(o);
    (void)save(o, NULL);
}

static void undo(struct outbound *o)
{
    end(o, STATE_UNDONE);
    log_error("%s", o->detail);
    agent_notify(o->agent, AGENT_CAPTURE_CHANGED);
    agent_notify(o->agent, AGENT_STATUS_CHANGED);
}

static void keep(struct outbound *o, const char *why)
{
    end(o, STATE_KEPT);
    log_info("all outbound connections are captured from now on: %s", why);
    agent_notify(o->agent, AGENT_STATUS_CHANGED);
}

/* Any response counts, because its connection was opened under the new rules. */
static void on_server_reached(void *arg, const struct fetch_answer *answer, const struct err *err)
{
    struct outbound *o = arg;

    (void)answer;
    o->fetch = NULL;
    if (err)
        log_debug("the server is not reached yet: %s", err->text);
    else
        keep(o, "the server was reached by a new connection");
}

static bool is_in_force(const struct agent_state *a)
{
    return a->capture && !a->is_stopping && capture_state(a->capture) == CAPTURE_IN_FORCE;
}

static void poll_trial(struct task *t, unsigned notes)
{
    struct outbound *o = CONTAINER(t, struct outbound, task);
    struct agent_state *a = o->agent;

    (void)notes;
    /* A successor may continue the trial. */
    if (o->state != STATE_TRIAL || !a->capture || a->is_stopping)
        return;
    if (loop_wall_ms(a->loop) >= o->until_ms) {
        undo(o);
        return;
    }
    timer_in(&o->timer, POLL_MS);
    if (!o->fetch && a->uplink && is_in_force(a))
        o->fetch = a->uplink->probe(a->uplink, on_server_reached, o);
}

static void begin(struct outbound *o)
{
    const struct agent_state *a = o->agent;
    char until[64] = "";
    struct buf text;
    struct err err;

    if (o->fetch) /* it was opened under other rules */
        fetch_cancel(o->fetch);
    o->fetch = NULL;
    o->state = STATE_TRIAL;
    o->until_ms = loop_wall_ms(a->loop) + a->settings.confirm_within_ns / 1000000;
    if (save(o, &err)) { /* an unsaved trial would not be undone after a crash */
        o->state = STATE_UNDONE;
        (void)snprintf(o->detail, sizeof(o->detail),
                       "only connections to the mesh are captured, although %.*s wants all: a "
                       "trial must be on the disk first: %s",
                       STR_ARG(o->because), err.text);
        log_error("%s", o->detail);
        return;
    }
    buf_init(&text, sizeof(until));
    time_format(&text, o->until_ms, false);
    (void)snprintf(until, sizeof(until), "%.*s", STR_ARG(buf_str(&text)));
    buf_done(&text);
    (void)snprintf(o->detail, sizeof(o->detail),
                   "all outbound connections are captured, as %.*s wants; that is undone at %s, "
                   "unless the server is reached by then or "
                   "somebody confirms it: weft agent confirm",
                   STR_ARG(o->because), until);
    log_info("%s", o->detail);
    timer_in(&o->timer, 0);
}

/* Continue a trial that the previous process did not finish. */
static void resume(struct outbound *o)
{
    int64_t now_ms = loop_wall_ms(o->agent->loop),
            most_ms = o->agent->settings.confirm_within_ns / 1000000;

    o->until_ms = MIN(o->until_ms, now_ms + most_ms); /* the clock may have been set */
    if (o->state == STATE_UNDONE || (o->state == STATE_TRIAL && o->until_ms <= now_ms)) {
        end(o, STATE_UNDONE);
        log_warn("%s", o->detail);
    } else if (o->state == STATE_TRIAL) {
        timer_in(&o->timer, 0);
    }
}

/* ---- what to capture ---- */

static void set(struct str *to, struct str text)
{
    struct str copy = str_copy(text);

    str_free(*to);
    *to = copy;
}

static bool captures_all(struct outbound *o, struct str because, uint64_t version)
{
    bool same_scope, same_reason = str_eq(because, o->because) && version == o->version;
    struct buf scope;

    if (because.n == 0) {
        if (o->state != STATE_MESH)
            end(o, STATE_MESH);
        return false;
    }
    buf_init(&scope, FILE_BYTES);
    exclude_print(&o->agent->settings.exclude, &scope);
    same_scope = str_eq(buf_str(&scope), o->scope);
    set(&o->scope, buf_str(&scope));
    set(&o->because, because);
    o->version = version;
    buf_done(&scope);
    if (o->state == STATE_MESH || !same_scope || (o->state == STATE_UNDONE && !same_reason))
        begin(o);
    else if (!same_reason)
        (void)save(o, NULL);
    return o->state != STATE_UNDONE;
}

static uint64_t version_of(const struct object *o)
{
    uint8_t digest[HASH_BYTES];
    uint64_t version;
    struct arena a;
    struct buf text;

    arena_init(&a);
    buf_init(&text, LIMIT_OBJECT_BYTES);
    json_write(encode_object(o, &a), 0, &text);
    hash_sha256(buf_str(&text), digest);
    memcpy(&version, digest, sizeof(version));
    buf_done(&text);
    arena_done(&a);
    return version;
}

/* Return the document or setting that requires capturing all connections, or an empty text. */
static struct str capture_all_reason(const struct agent_state *a, struct buf *room,
                                     uint64_t *version)
{
    struct outbound_rule rule = compile_capture_rule(&a->catalog, &a->self);

    if (a->settings.outbound_capture == OUTBOUND_CAPTURE_ALL)
        return STR("capture_outbound in agent.ini");
    if (!rule.refuses && !rule.proxy)
        return STR_NONE;
    *version = version_of(rule.from);
    buf_printf(room, "%s of %s %.*s/%.*s", rule.refuses ? "REGISTRY_ONLY" : "egressProxy",
               rule.from->meta.kind->name, STR_ARG(rule.from->meta.ns),
               STR_ARG(rule.from->meta.name));
    return buf_str(room);
}

/* ---- interface ---- */

void outbound_plan(struct outbound *o, struct capture_plan *p)
{
    const struct agent_state *a = o->agent;
    bool may_take = a->settings.outbound_capture != OUTBOUND_CAPTURE_MESH;
    const bool has_ports = p->port_count > 0;
    char before[sizeof(o->detail)];
    uint64_t version = 0;
    struct str because;
    struct buf room;

    p->exclude = &a->excluded;
    p->own_user = agent_own_user(a);
    p->server_user = server_account_uid();
    p->servers = o->servers;
    p->server_count =
        a->uplink ? a->uplink->servers(a->uplink, o->servers, CAPTURE_SERVERS_MAX) : 0;
    if (a->is_stopping) /* nothing is captured any more */
        return;
    memcpy(before, o->detail, sizeof(before));
    buf_init(&room, 4096);
    because = capture_all_reason(a, &room, &version);
    p->takes_all = captures_all(o, may_take ? because : STR_NONE, version);
    /* The policy would refuse other destinations at these ports, where it is not to be enforced. */
    if (because.n > 0)
        p->port_count = 0;
    /* A policy that cut the store could not be taken back. */
    if ((p->takes_all || p->port_count > 0) && a->uplink && a->uplink->store)
        p->server_count += a->uplink->store(a->uplink, o->servers + p->server_count,
                                            CAPTURE_SERVERS_MAX - p->server_count);
    if (o->state == STATE_MESH)
        o->detail[0] = 0;
    if (!may_take && because.n > 0)
        (void)snprintf(o->detail, sizeof(o->detail),
                       "%.*s is not enforced for addresses without an entry: capture_outbound in "
                       "agent.ini is mesh%s",
                       STR_ARG(because),
                       has_ports ? ", so entries without an address have no effect either" : "");
    buf_done(&room);
    if (strcmp(before, o->detail) != 0)
        agent_notify(o->agent, AGENT_STATUS_CHANGED);
}

bool outbound_confirm(struct outbound *o, struct buf *message)
{
    switch (o ? o->state : STATE_MESH) {
    case STATE_TRIAL:
        keep(o, "somebody has confirmed it");
        buf_adds(message, "all outbound connections are captured from now on\n");
        return true;
    case STATE_UNDONE:
        begin(o);
        if (o->state == STATE_TRIAL)
            agent_notify(o->agent, AGENT_CAPTURE_CHANGED);
        agent_notify(o->agent, AGENT_STATUS_CHANGED);
        buf_printf(message, "%s\n", o->detail);
        return true;
    case STATE_KEPT:
        buf_adds(message, "all outbound connections are captured already, and that stays so\n");
        return true;
    case STATE_MESH:
        break;
    }
    buf_adds(message, "nothing to confirm: neither a document nor agent.ini wants all outbound "
                      "connections captured\n");
    return false;
}

void outbound_json(const struct outbound *o, struct json_writer *w, const char *name)
{
    json_object(w, name);
    json_cstr(w, "state", outbound_state(o));
    json_str(w, "because", o && o->state != STATE_MESH ? o->because : STR_NONE);
    json_cstr(w, "detail", o ? o->detail : "");
    json_end(w);
}

void outbound_problems(const struct outbound *o, const struct agent_state *a, struct problems *p)
{
    struct outbound_rule rule = {0};

    if (!o && a->snapshot)
        rule = compile_capture_rule(&a->catalog, &a->self);
    if (rule.refuses || rule.proxy)
        problems_note(p, "%s is not enforced on this host: capture is off in agent.ini",
                      rule.refuses ? "REGISTRY_ONLY" : "egressProxy");
    if (!o || !*o->detail)
        return;
    if (o->state == STATE_UNDONE)
        problems_add(p, PROBLEM_OUTBOUND_UNDONE, "%s", o->detail);
    else
        problems_note(p, "%s", o->detail);
}

const char *outbound_state(const struct outbound *o)
{
    return o ? state_names[o->state] : state_names[STATE_MESH];
}

void outbound_reload(struct outbound *o)
{
    enum state before;

    if (!o)
        return;
    before = o->state;
    load(o);
    if (o->state == before)
        return;
    o->detail[0] = 0;
    resume(o);
    agent_notify(o->agent, AGENT_CAPTURE_CHANGED);
}

struct outbound *outbound_new(struct agent_state *a)
{
    struct outbound *o = MEM_NEW(struct outbound);

    o->agent = a;
    task_init(&o->task, a->loop, poll_trial);
    timer_init(&o->timer, &o->task, 1);
    load(o);
    resume(o);
    return o;
}

void outbound_free(struct outbound *o)
{
    if (!o)
        return;
    if (o->fetch)
        fetch_cancel(o->fetch);
    timer_stop(&o->timer);
    task_forget(&o->task);
    str_free(o->scope);
    str_free(o->because);
    mem_free(o);
}
