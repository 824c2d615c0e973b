#include "cmd/server/storage/managed_etcd.h"

#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/wait.h>

#include "cmd/server/peers/peers.h"
#include "cmd/server/storage/etcd_authority.h"
#include "cmd/server/storage/etcd_upkeep.h"
#include "cmd/server/storage/leader_check.h"
#include "cmd/server/storage/member_call.h"
#include "cmd/server/storage/member_checks.h"
#include "cmd/server/storage/member_output.h"
#include "cmd/server/storage/member_steps.h"
#include "mesh/base/mem.h"
#include "mesh/base/random.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/os/spawn.h"
#include "store/etcd/transport.h"
#include "store/store.h"

#define UNIT_VARIABLE "WEFT_ETCD_UNIT" /* weft-server.service sets it */
#define CALL_MS       5000
#define BUSY_MS       300   /* between rounds of checks while something changes */
#define LONG_BUSY_MS  30000 /* after so long, the rounds slow down */
#define START_MS      1000  /* between two starts */
#define STOP_MS       1500  /* then it is killed: it would wait 7 s for open connections */
#define CERTIFY_MS    60000
#define LEAVE_TRIES   20
#define LEAVE_MS      500
#define REQUEST_BYTES 1024u

struct managed_etcd {
    struct server_state *server;
    struct own_member own;
    struct etcd_upkeep *upkeep;
    struct leader_check *leader_check;
    struct member_call *call;
    struct err refusal; /* of the last call; ERR_NONE: none */
    bool has_unit;
    pid_t child, seen_pid, stopped_pid;
    unsigned starts; /* of the member, since it last answered */
    int64_t seen_start_ns;
    int64_t start_ms, kill_ms, certify_ms, busy_since_ms;
    struct unstarted_member unstarted;
    struct problem *not_certified;
};

static int64_t now_ms(const struct managed_etcd *m)
{
    return loop_now_ms(m->server->loop);
}

/* ---- the process ---- */

/* A change of member.json makes weft-etcd.path start the unit. Only a first start is asked for
 * again and again, so that a unit that an operator has stopped stays stopped. */
static int start_process(struct managed_etcd *m, struct err *err)
{
    const char *const argv[] = {
        "weft", "server", "etcd", "--child", "--state-dir", m->server->settings.state_dir, NULL};
    struct spawn s = spawn_command(argv);

    if (m->has_unit)
        return m->own.initial[0] ? own_member_save(&m->own, err) : 0;
    s.path = SPAWN_SELF;
    s.in = SPAWN_NULL;
    s.has_own_group = true; /* at a Ctrl-C, the server needs it for its last calls */
    return spawn_start(&s, &m->child, err);
}

static void stop_child(struct managed_etcd *m)
{
    struct err killed;
    int status;

    if (m->child && kill(m->child, SIGTERM) == 0 && spawn_wait(m->child, STOP_MS, &status, &killed))
        log_debug("etcd: %s", killed.text);
    m->child = 0;
}

int managed_etcd_certify(struct managed_etcd *m, struct err *err)
{
    struct etcd_authority authority;
    struct arena a;
    int rc;

    arena_init(&a);
    m->certify_ms = now_ms(m) + CERTIFY_MS;
    rc = etcd_authority_load(m->server->store, &a, &authority, err) ||
         etcd_authority_certify(&authority, &m->own, err);
    if (rc)
        problem_raise(&m->not_certified, PROBLEM_ETCD_CERTIFICATE,
                      "this machine's certificate for etcd cannot be renewed (%s): check the disk "
                      "of %s",
                      err->text, m->own.dir);
    else
        problem_clear(&m->not_certified);
    arena_done(&a);
    return rc ? -1 : 0;
}

void managed_etcd_keep_running(struct managed_etcd *m)
{
    pid_t pid = own_member_pid(&m->own);
    struct err err;

    if (now_ms(m) >= m->certify_ms && managed_etcd_certify(m, &err))
        log_debug("no certificate for etcd: %s", err.text);
    if (m->child && waitpid(m->child, NULL, WNOHANG) != 0)
        m->child = 0;
    if (pid || m->child || now_ms(m) < m->start_ms || !own_member_can_start(&m->own))
        return;
    m->start_ms = now_ms(m) + START_MS;
    if (start_process(m, &err))
        log_error("etcd cannot be started: %s", err.text);
}

/* A gentle stop would first try for seconds to hand over the role. */
static void end_stuck_leader(void *arg)
{
    struct managed_etcd *m = arg;

    log_warn("this machine's member leads etcd but cannot commit, so it is restarted: check the "
             "MTU between the servers");
    own_member_signal(&m->own, SIGKILL);
    m->start_ms = now_ms(m) + START_MS;
}

/* Give the member an empty folder, and start it anew. */
static int begin_member(struct managed_etcd *m, uint64_t id, struct str initial, struct err *err)
{
    own_member_dissolve(&m->own);
    stop_child(m);
    m->own.id = id;
    m->own.is_local = own_member_has_address(&m->own);
    m->own.data = random_u64() | 1;
    m->own.initial = arena_str(&m->own.arena, initial).p;
    m->starts = 0;
    m->start_ms = 0;
    if (own_member_save(&m->own, err))
        return -1;
    managed_etcd_keep_running(m);
    return 0;
}

int managed_etcd_create(struct managed_etcd *m, struct err *err)
{
    struct own_member *own = &m->own;
    struct etcd_authority authority = {0};
    struct arena a;
    int rc;

    own_member_dissolve(own);
    stop_child(m);
    own_member_plan(own, &m->server->settings);
    own->name = arena_printf(&own->arena, "%016llx", (unsigned long long)random_u64()).p;
    arena_init(&a);
    rc = own_member_check_disk(m->server->settings.state_dir, err) ||
         etcd_authority_create(&a, &authority, err) ||
         etcd_authority_store(m->server->store, &authority, err) || managed_etcd_certify(m, err) ||
         begin_member(m, 0,
                      arena_printf(&a, "%s=%s", own->name,
                                   str_cstr(own_member_url(own, OWN_MEMBER_PEER_PORT, &a))),
                      err);
    arena_done(&a);
    return rc ? -1 : 0;
}

static bool all_answer(const struct member_checks *checks)
{
    const struct etcd_member_report *r;

    for (size_t i = 0; (r = member_checks_report(checks, i)); i++) {
        if (r->bad_rounds > 0)
            return false;
    }
    return member_checks_members(checks) != NULL;
}

/* `starts` is 0 only once a round of checks has reached the process that runs now. */
int managed_etcd_reload(struct managed_etcd *m, struct member_checks *checks, struct err *err)
{
    pid_t pid = own_member_pid(&m->own);
    enum restart_step step;

    member_checks_hurry(checks, BUSY_MS);
    if (managed_etcd_certify(m, err))
        return -1;
    if (pid && pid == m->stopped_pid && now_ms(m) >= m->kill_ms)
        own_member_signal(&m->own, SIGKILL);
    step = member_next_restart_step(
        (struct restart_facts){.is_checked = pid && pid == m->seen_pid && m->starts == 0,
                               .do_all_answer = all_answer(checks),
                               .has_old_trust = own_member_has_old_trust(&m->own),
                               .is_stopping = pid == m->stopped_pid});
    if (step == RESTART_POSTPONE)
        return err_set(err, ERR_IO, "not all members of etcd answer");
    if (step == RESTART_DONE)
        return 0;
    if (step == RESTART_STOP) {
        own_member_signal(&m->own, SIGTERM);
        m->stopped_pid = pid;
        m->kill_ms = now_ms(m) + STOP_MS;
    }
    return err_set(err, ERR_IO, "its member of etcd does not restart");
}

/* ---- changing the members ---- */

static void on_answer(void *arg, int status, struct str text)
{
    struct managed_etcd *m = arg;

    m->call = NULL;
    m->refusal.code = ERR_NONE;
    if (status != ETCD_OK)
        (void)err_set(&m->refusal, ERR_IO, "%.*s", STR_ARG(str_sub(text, 0, ERR_TEXT_MAX / 4)));
}

struct view {
    const struct etcd_settings *settings;
    const struct member_checks *checks;
    const struct etcd_members *members;
    struct str peer_url; /* of this machine */
    struct arena arena;
};

/* With an `id` of 0 the request adds this machine. The next list shows what the call has done. */
static void ask(struct managed_etcd *m, const struct view *v, const char *method, uint64_t id)
{
    struct member_request r = {.settings = v->settings, .method = method, .timeout_ms = CALL_MS};
    const struct etcd_member_report *report;
    struct buf body;

    for (size_t i = 0; (report = member_checks_report(v->checks, i)) && r.endpoint.n == 0; i++) {
        if (report->bad_rounds == 0)
            r.endpoint = str_from(report->endpoint);
    }
    buf_init(&body, REQUEST_BYTES);
    if (id)
        etcd_write_member(&body, id);
    else
        etcd_write_learner(&body, v->peer_url);
    r.body = buf_str(&body);
    m->call = member_call_start(m->server->loop, &r, on_answer, m);
    buf_done(&body);
}

/* Return the list with which a new member starts. etcd compares only the URLs, and its own name. */
static struct str initial_cluster(const struct managed_etcd *m, struct view *v)
{
    struct str text =
        arena_printf(&v->arena, "%s=%s", store_server_id(m->server->store), str_cstr(v->peer_url));

    for (const struct etcd_member *x = v->members->all; x < v->members->all + v->members->count;
         x++) {
        if (!str_eq(x->peer_urls, v->peer_url))
            text = arena_printf(&v->arena, "%s,%llx=%s", text.p, (unsigned long long)x->id,
                                str_cstr(x->peer_urls));
    }
    return text;
}

static struct own_facts collect_facts(const struct managed_etcd *m, struct view *v)
{
    const struct peers *peers = m->server->peers;
    const struct own_member *own = &m->own;

    return (struct own_facts){
        .is_calling = m->call != NULL,
        .is_removed = peers_is_removed(peers),
        .is_twin = peers_is_twin(peers),
        .is_enlisted = peers_at(peers, 0)->enlisted_ms != 0,
        .peer_url = v->peer_url,
        .name = str_from(own->name),
        .id = own->id,
        .has_folder = own->data != 0,
        .has_data = own_member_has_data(own),
        .can_start = own_member_can_start(own),
        .has_present_peers = v->members && str_eq(initial_cluster(m, v), str_from(own->initial)),
        .starts = m->starts};
}

static int note_state(struct managed_etcd *m, const struct etcd_member *x, struct err *err)
{
    struct own_member *own = &m->own;

    if (own->id == x->id && !own->initial[0] && own->votes == !x->is_learner)
        return 0;
    if (!x->is_learner)
        log_info("this machine's member of etcd votes");
    own->id = x->id;
    own->initial = "";
    own->votes = !x->is_learner;
    own_member_remove_old_data(own);
    return own_member_save(own, err);
}

/* Return what has happened to the process since the last call. One that crashes at once is rarely
 * there when a round looks, but its start shows. */
static enum member_event observe_process(struct managed_etcd *m, const struct view *v)
{
    const struct etcd_member *x = member_at_url(v->members, v->peer_url);
    const struct etcd_member_report *report = x ? member_checks_find(v->checks, x) : NULL;
    pid_t pid = own_member_pid(&m->own);
    int64_t start_ns = own_member_started_ns(&m->own);
    bool has_started = start_ns != m->seen_start_ns || (pid && pid != m->seen_pid);

    m->seen_start_ns = start_ns;
    m->seen_pid = pid ? pid : m->seen_pid;
    if (has_started)
        return member_output_blames_settings(&m->own) ? MEMBER_MISCONFIGURED : MEMBER_STARTED;
    return pid && report && report->bad_rounds == 0 ? MEMBER_ANSWERED : MEMBER_SILENT;
}

/* Carry out a step for this machine's member. */
static void member_take_step(struct managed_etcd *m, struct view *v, struct member_step step)
{
    const struct etcd_member *x = step.member;
    struct err err;
    int rc = 0;

    if (step.action == MEMBER_BEGIN || step.action == MEMBER_AWAIT)
        m->own.name = arena_str(&m->own.arena, str_from(store_server_id(m->server->store))).p;
    switch (step.action) {
    case MEMBER_ADD:
        m->own.votes = false;
        ask(m, v, ETCD_MEMBER_ADD, 0);
        break;
    case MEMBER_BEGIN:
        log_info("this machine becomes a member of etcd id=%llx", (unsigned long long)x->id);
        rc = begin_member(m, x->id, initial_cluster(m, v), &err);
        break;
    case MEMBER_AWAIT:
        break;
    case MEMBER_REPLACE:
        log_warn(
            "this machine's member of etcd has lost its data or keeps failing, and is replaced");
        m->own.votes = false;
        ask(m, v, ETCD_MEMBER_REMOVE, x->id);
        break;
    case MEMBER_PROMOTE:
        rc = note_state(m, x, &err);
        ask(m, v, ETCD_MEMBER_PROMOTE, x->id);
        break;
    case MEMBER_KEEP:
        rc = note_state(m, x, &err);
        break;
    }
    if (rc)
        m->refusal = err;
}

/* Remove one member whose server is gone. A server is listed before it adds its member. */
static void remove_stray(struct managed_etcd *m, const struct view *v)
{
    const struct etcd_member *x;
    uint32_t with_server = 0;

    for (size_t i = 0; i < v->members->count; i++) {
        if (peers_find(m->server->peers, v->members->all[i].name))
            with_server |= BIT(i);
    }
    x = member_find_stray(v->members, with_server, &m->unstarted, now_ms(m));
    if (!x)
        return;
    log_info("a member of etcd has no server, and is removed url=%s", str_cstr(x->peer_urls));
    ask(m, v, ETCD_MEMBER_REMOVE, x->id);
}

/* Not the writer, since there may be none while etcd is full. */
static bool is_first_server(const struct peers *peers)
{
    for (size_t i = 1; i < peers_count(peers); i++) {
        const struct peer_server *x = peers_at(peers, i);

        if (x->is_reachable && !x->status.is_stale && str_cmp(x->id, peers_at(peers, 0)->id) < 0)
            return false;
    }
    return true;
}

static size_t count_voters(const struct etcd_members *members)
{
    size_t count = 0;

    for (size_t i = 0; i < members->count; i++)
        count += !members->all[i].is_learner;
    return count;
}

void managed_etcd_decide(struct managed_etcd *m, const struct etcd_settings *s,
                         struct member_checks *checks)
{
    const struct peers *peers = m->server->peers;
    struct view v = {.settings = s, .checks = checks, .members = member_checks_members(checks)};
    bool is_settled = false;
    struct own_facts own;

    arena_init(&v.arena);
    v.peer_url = own_member_url(&m->own, OWN_MEMBER_PEER_PORT, &v.arena);
    leader_check_follow(m->leader_check, s->endpoints);
    own = collect_facts(m, &v);
    if (member_may_act(&own, v.members)) {
        own.starts = m->starts = member_count_starts(m->starts, observe_process(m, &v));
        member_take_step(m, &v, member_next_step(&own, v.members));
        is_settled =
            m->own.votes && m->starts == 0 && count_voters(v.members) == peers_count(peers);
        if (store_is_writer(m->server->store) && !m->call)
            remove_stray(m, &v);
    }
    if (v.members && is_first_server(peers))
        etcd_upkeep_step(m->upkeep, s, checks);
    if (is_settled || !m->busy_since_ms)
        m->busy_since_ms = is_settled ? 0 : now_ms(m);
    if (!is_settled)
        member_checks_hurry(checks,
                            now_ms(m) - m->busy_since_ms < LONG_BUSY_MS ? BUSY_MS : CALL_MS);
    arena_done(&v.arena);
}

int managed_etcd_check_removal(const struct member_checks *checks, struct str server_id,
                               struct err *err)
{
    const struct etcd_members *members = member_checks_members(checks);
    uint32_t failing = 0;

    for (size_t i = 0; members && i < members->count; i++) {
        const struct etcd_member_report *report = member_checks_find(checks, &members->all[i]);

        if (report && report->bad_rounds > 0)
            failing |= BIT(i);
    }
    if (member_is_dispensable(members, failing, server_id))
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "without its member, etcd would have no majority: first start or remove the "
                   "servers that weft status names");
}

/* etcd refuses for some seconds after a member has connected. */
void managed_etcd_leave(struct managed_etcd *m, const struct etcd_settings *s)
{
    struct member_request r = {
        .settings = s, .method = ETCD_MEMBER_REMOVE, .timeout_ms = LEAVE_MS * 4};
    bool has_left = !m->own.id;
    struct str rest = STR_NONE;
    struct buf body;

    buf_init(&body, REQUEST_BYTES);
    etcd_write_member(&body, m->own.id);
    r.body = buf_str(&body);
    for (int i = 0; !has_left && i < LEAVE_TRIES; i++) {
        int status;

        if (rest.n == 0)
            rest = str_from(s->endpoints);
        (void)str_next(&rest, ',', &r.endpoint); /* there is one at least */
        status = member_call_wait(&r);
        has_left = status == ETCD_OK || status == ETCD_NOT_FOUND;
        if (!has_left)
            (void)poll(NULL, 0, LEAVE_MS); /* the loop has stopped */
    }
    buf_done(&body);
    if (has_left)
        own_member_dissolve(&m->own);
}

bool managed_etcd_has_lost_address(const struct managed_etcd *m)
{
    return m->own.is_local && !own_member_has_address(&m->own);
}

static void add_lost_address(const struct managed_etcd *m, struct problems *p)
{
    const char *name = m->server->name, *remedy;
    struct arena a;

    arena_init(&a);
    remedy = peers_count(m->server->peers) > 1
                 ? arena_printf(&a,
                                "run weft server remove %s on another server, and then weft server "
                                "join TOKEN --replace --start on %s",
                                name, name)
                       .p
                 : "put the new one into server.ini, and run weft server recover";
    problems_add(p, PROBLEM_ETCD_MEMBER,
                 "server %s no longer has the address %.*s, to which its member of etcd belongs: "
                 "if it is a clone, stop it; otherwise give it that address again, or %s",
                 name, STR_ARG(own_member_host(&m->own)), remedy);
    arena_done(&a);
}

static void add_new_address(const struct managed_etcd *m, struct problems *p)
{
    const struct peers *peers = m->server->peers;
    const char *link, *remedy;
    struct arena a;

    arena_init(&a);
    link = server_link_address(&m->server->settings, &a);
    remedy = peers_count(peers) > 1
                 ? arena_printf(&a,
                                "weft server remove %s on another server, and then weft server "
                                "join TOKEN --replace --start on %s",
                                m->server->name, m->server->name)
                       .p
                 : "weft server move --to sqlite, and then weft server move --to etcd";
    if (strcmp(link, m->own.link) != 0)
        problems_add(p, PROBLEM_ETCD_MEMBER,
                     "server %s has the address %s, but its member of etcd keeps the former one, "
                     "%s: if that still leads to it, set link_advertise = %s in server.ini; "
                     "otherwise run %s",
                     m->server->name, link, m->own.link, m->own.link, remedy);
    arena_done(&a);
}

/* Starts are counted only while this server is current. */
static void add_crash(const struct managed_etcd *m, struct problems *p)
{
    char room[MEMBER_OUTPUT_BYTES];
    struct str reason = member_output_last(&m->own, room);

    if (reason.n > 0 && (m->starts > 0 || !m->own.votes || store_is_stale(m->server->store)))
        problems_add(p, PROBLEM_ETCD_CRASH,
                     "the member of etcd on server %s has ended (%.*s): if that goes on, remove "
                     "the cause; journalctl -u " OWN_MEMBER_UNIT " has more",
                     m->server->name, STR_ARG(reason));
}

static void add_refusal(const struct managed_etcd *m, struct problems *p)
{
    struct buf why;

    buf_init(&why, ERR_TEXT_MAX);
    if (own_member_was_refused(&m->own, &why))
        problems_add(p, PROBLEM_ETCD_MEMBER, "the member of etcd on server %s is not started: %.*s",
                     m->server->name, STR_ARG(buf_str(&why)));
    buf_done(&why);
}

static void note_packaged_etcd(const struct managed_etcd *m, struct problems *p)
{
    if (file_exists("/sys/fs/cgroup/system.slice/etcd.service"))
        problems_note(p,
                      "server %s also runs etcd.service, which weft does not use, and which by "
                      "default lets every local user in: unless other programs need it, run "
                      "systemctl mask --now etcd",
                      m->server->name);
}

void managed_etcd_problems(const struct managed_etcd *m, struct problems *p)
{
    add_crash(m, p);
    add_refusal(m, p);
    note_packaged_etcd(m, p);
    if (managed_etcd_has_lost_address(m)) {
        add_lost_address(m, p);
        return;
    }
    if (store_is_stale(m->server->store))
        return;
    add_new_address(m, p);
    if (!m->own.votes)
        problems_add(p, PROBLEM_ETCD_JOINING,
                     "this server's member of etcd does not vote yet%s%s%s: wait, and if that "
                     "lasts a minute, see journalctl -u " OWN_MEMBER_UNIT,
                     m->refusal.code ? " (" : "", m->refusal.code ? m->refusal.text : "",
                     m->refusal.code ? ")" : "");
}

/* ---- the owner ---- */

struct managed_etcd *managed_etcd_new(struct server_state *s)
{
    struct managed_etcd *m = MEM_NEW(struct managed_etcd);
    struct err err;

    m->server = s;
    m->has_unit = getenv(UNIT_VARIABLE) != NULL;
    m->upkeep = etcd_upkeep_new(s->loop);
    m->leader_check = leader_check_new(s, &m->own, end_stuck_leader, m);
    own_member_init(&m->own, s->settings.state_dir);
    if (own_member_load(&m->own, &err)) {
        if (err.code != ERR_MISSING)
            log_warn("%s; the member is replaced", err.text);
        own_member_plan(&m->own, &s->settings);
    }
    return m;
}

void managed_etcd_free(struct managed_etcd *m)
{
    if (!m)
        return;
    stop_child(m);
    member_call_cancel(m->call);
    leader_check_free(m->leader_check);
    etcd_upkeep_free(m->upkeep);
    problem_clear(&m->not_certified);
    own_member_done(&m->own);
    mem_free(m);
}

struct own_member *managed_etcd_member(struct managed_etcd *m)
{
    return &m->own;
}
