/* `weft server run`: open the store, the parts and the listeners, run the loop, stop in order. The API has two faces: a Unix
 * socket, where peer credentials decide the role, and a TLS port for agents, enrolment and operators. */
#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cmd/cli/call.h"
#include "cmd/cli/command.h"
#include "cmd/server/api/routes/control_metrics.h"
#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/auth/lapses.h"
#include "cmd/server/auth/local_user.h"
#include "cmd/server/certs/authority_row.h"
#include "cmd/server/certs/own_certificate.h"
#include "cmd/server/offline/offline.h"
#include "cmd/server/offline/ownership.h"
#include "cmd/server/offline/passphrase.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/server_commands.h"
#include "cmd/server/server_parts.h"
#include "cmd/server/session/session.h"
#include "cmd/server/session/steering.h"
#include "cmd/server/state/module.h"
#include "cmd/server/storage/storage.h"
#include "cmd/server/storage_commands.h"
#include "mesh/base/backoff.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/secret.h"
#include "mesh/os/confine.h"
#include "mesh/os/core_dump.h"
#include "mesh/os/crash.h"
#include "mesh/os/crash_record.h"
#include "mesh/os/file.h"
#include "mesh/os/launcher.h"
#include "mesh/os/log.h"
#include "mesh/os/notify.h"
#include "mesh/os/owner.h"
#include "mesh/os/problems.h"
#include "mesh/schema/level.h"
#include "pki/ca.h"
#include "pki/creds.h"
#include "proxy/wire/crypto.h"
#include "proxy/wire/tls.h"
#include "store/records/ledger.h"
#include "store/records/operator_rows.h"
#include "store/records/registry.h"
#include "store/records/revision.h"
#include "store/store.h"

#define SWEEP_MS      3600000
#define TOKEN_KEEP_MS (7ll * 24 * 3600 * 1000)
/* Limit (Servers): Connections to the server's TLS port.
 * If exceeded: New ones wait to be accepted. */
#define CONNECTIONS   20000
/* Limit (Servers): Connections to the server's Unix socket.
 * If exceeded: New ones wait to be accepted. */
#define UNIX_SOCKETS  1000
/* Limit (Servers): Idle time of a connection to the API, other than an agent's session.
 * If exceeded: It is closed. */
#define IDLE_MS       60000
/* Limit (Servers): Size of a request body from a caller without a role, such as a join.
 * If exceeded: 413. */
#define BODY_BYTES    (16u << 10)

enum { NOTE_SIGNAL = 1, NOTE_RENEW = 2, NOTE_REPORT = 4, NOTE_CLOCK = 8, NOTE_SWEEP = 16 };

struct server {
    struct server_state state;
    struct server_parts parts;
    struct task task;
    struct watch signals;
    struct timer renew_timer, report_timer, clock_timer, sweep_timer;
    struct job sweep_job;
    int64_t sweep_due_ms;
    struct store_wait last_turn;
    bool has_timers;
    int64_t certified_ms; /* just before the last attempt to issue its own certificate */
    struct notify notify;
    struct problem *not_swept, *exposed;
    struct tls_tickets *tickets;
    struct serve *unix_face, *tls_face;
    struct lapses *lapses;
    struct steering *steering;
    struct metrics_port *metrics_port; /* NULL: none is wanted */
};

/* ---- own certificate ---- */

static int use_own(struct server *s, struct err *err)
{
    static const char *const alpn[] = {"http/1.1", "h2", NULL}; /* the second is for gRPC, whose clients offer nothing else */
    const struct tls_options o = {
        .peer = TLS_PEER_OPTIONAL, .alpn = alpn, .min_version = 12, .max_version = 13};
    struct tls_context *tls = tls_server_context(s->state.creds, s->tickets, &o, err);

    if (!tls)
        return -1;
    serve_set_tls(s->tls_face, tls);
    tls_context_unref(tls);
    return 0;
}

/* Also when a certificate of the chain expires, because an expired cross-certificate must go. */
static void schedule_renewal(struct server *s)
{
    int64_t delay_ms = MIN(SWEEP_MS, s->state.settings.leaf_ns / 1000000 / 6);
    int64_t expiry_ms = own_certificate_next_expiry_ms(&s->state, s->certified_ms);
    int64_t left_ms = expiry_ms - clock_wall_ms();

    if (expiry_ms && left_ms < delay_ms)
        delay_ms = MAX(left_ms, 0) + 1;
    if (s->has_timers)
        timer_in(&s->renew_timer, delay_ms);
}

static int certify(void *server, struct err *err)
{
    struct server *s = server;

    s->certified_ms = clock_wall_ms();
    if (own_certificate_issue(&s->state, s->certified_ms, err) || use_own(s, err) ||
        peers_certify(s->state.peers, err))
        return -1;
    schedule_renewal(s);
    return metrics_port_certify(s->metrics_port, err);
}

/* ---- housekeeping ---- */

static int sweep(struct store *store, struct err *err)
{
    size_t removed;

    if (ledger_token_sweep(store, clock_wall_ms(), TOKEN_KEEP_MS, &removed, err) ||
        ledger_machine_sweep(store, clock_wall_ms(), err) ||
        operator_rows_sweep(store, clock_wall_ms(), TOKEN_KEEP_MS, err))
        return -1;
    return ledger_certificate_sweep(store, clock_wall_ms(), LEDGER_CERTIFICATE_KEEP_MS, &removed, err);
}

/* A sweep that falls due while this server is not the writer is made when it becomes that. */
static void schedule_sweep(void *server)
{
    struct server *s = server;

    timer_set(&s->sweep_timer, s->sweep_due_ms);
}

static void end_sweeps(void *server)
{
    struct server *s = server;

    timer_stop(&s->sweep_timer);
    problem_clear(&s->not_swept);
}

static void sweep_when_writer(struct server *s)
{
    struct err err;

    if (!store_is_writer(s->state.store))
        return;
    if (sweep(s->state.store, &err)) {
        if (err.code == ERR_NOT_WRITER)
            return;
        log_warn("old rows were not swept, will try again in an hour: %s", err.text);
        problem_raise_note(&s->not_swept, "old tokens and certificates were not removed from the database: %s; check the disk", err.text);
    } else {
        problem_clear(&s->not_swept);
    }
    s->sweep_due_ms = loop_now_ms(s->state.loop) + SWEEP_MS;
    schedule_sweep(s);
}

static void renew(struct server *s)
{
    struct err err;

    if (certify(s, &err))
        log_error("the server's certificate was not renewed, the old one stays until it ends: %s",
                  err.text);
    presence_save(s->state.presences);
    malloc_trim(0); /* otherwise the process keeps the memory of its largest burst of joins */
    schedule_renewal(s);
}

/* Renew the certificate if it is not valid, as after the machine was suspended. */
static void check_clock(struct server *s)
{
    int64_t now_ms = clock_wall_ms();

    timer_in(&s->clock_timer, BACKOFF_OUTAGE_MS / 2);
    if (now_ms < creds_not_before_ms(s->state.creds) || now_ms >= creds_not_after_ms(s->state.creds))
        renew(s);
}

/* To the service manager. This loop is watched by sending it; a helper that hangs stops it. */
static void report(struct server *s)
{
    timer_in(&s->report_timer, notify_ping_ms(&s->notify));
    if (crypto_is_alive())
        notify_alive(&s->notify);
    notify_status(&s->notify, "serving revision %lld, %zu agents connected",
                  (long long)revision_current(s->state.revisions), sessions_count(&s->state));
    notify_ready(&s->notify);
}

static void stop_loop(struct store_wait *turn, bool has_turn)
{
    (void)has_turn; /* always */
    loop_stop(CONTAINER(turn, struct server, last_turn)->state.loop);
}

static void run(struct task *t, unsigned notes)
{
    struct server *s = CONTAINER(t, struct server, task);

    if (notes & NOTE_SIGNAL) {
        watch_want(&s->signals, false, false); /* the signal stays pending */
        log_info("stopping");
        notify_stopping(&s->notify);
        /* Requests whose commits are on their way to etcd are answered first. */
        if (store_take_turn(s->state.store, false, &s->last_turn, stop_loop))
            stop_loop(&s->last_turn, true);
    }
    if (notes & NOTE_RENEW)
        renew(s);
    if (notes & NOTE_SWEEP)
        sweep_when_writer(s);
    if (notes & NOTE_CLOCK)
        check_clock(s);
    if (notes & NOTE_REPORT)
        report(s);
}

/* ---- assembly ---- */

/* Keys that were stored plain get the passphrase that there is now. A file that the server cannot read as a key is not its own. */
static int encrypt_keys(struct server_state *s, const char *dir, struct str passphrase, struct err *err)
{
    struct ca_protected done = {.skips_unreadable = true};

    if (authority_row_protect(s->store, dir, STR_NONE, passphrase, &done, err))
        return err_wrap(err, "a key of the certificate authority cannot be encrypted with its passphrase");
    if (*done.unreadable.text)
        problem_keep_on(STR("passphrase"), PROBLEM_AUTHORITY_FILES_OUTDATED,
                        "a key of the certificate authority may be stored without its passphrase (%s): correct that, and restart the server",
                        done.unreadable.text);
    if (done.changed == 0)
        return 0;
    log_info("keys of the certificate authority are encrypted now keys=%zu", done.changed);
    ca_close(s->ca);
    s->ca = authority_row_open(s->store, dir, passphrase, err);
    return s->ca ? 0 : -1;
}

static int open_ca(struct server_state *s, const char *dir, struct err *err)
{
    struct secret passphrase;
    int rc = -1;

    secret_init(&passphrase, CA_PASSPHRASE_MAX);
    if (passphrase_find(NULL, &s->settings, &passphrase, err) == 0)
        s->ca = authority_row_open(s->store, dir, secret_str(&passphrase), err);
    s->has_ca_passphrase = passphrase.buf.n > 0;
    if (s->ca)
        rc = s->has_ca_passphrase ? encrypt_keys(s, dir, secret_str(&passphrase), err) : 0;
    secret_done(&passphrase);
    return rc;
}

static int open_state(struct server *server, struct err *err)
{
    struct server_state *s = &server->state;
    const char *dir = s->settings.state_dir;
    struct arena a;
    int rc = -1;

    arena_init(&a);
    /* A server that runs is set up: init must never take its folder for its own half-done work. */
    (void)unlink(server_path(&a, dir, SERVER_UNFINISHED));
    s->store = store_open(server_path(&a, dir, SERVER_DATABASE), err);
    if (!s->store && err->code == ERR_MISSING &&
        file_exists(server_path(&a, dir, SERVER_RESTORING)))
        (void)err_wrap(err, "a restore was cut short here: repeat it (weft restore)");
    server->parts.api.storage = s->store ? storage_open(s, err) : NULL;
    if (server->parts.api.storage && !storage_has_ended(server->parts.api.storage, err))
        s->revisions = revision_open(s->store, err);
    if (s->revisions)
        revision_keep(s->revisions, s->settings.keep_revisions);
    s->registry = s->revisions ? registry_open(s->store, str_from(s->settings.domain), err) : NULL;
    if (s->registry)
        registry_set_common(s->registry, str_from(s->settings.common_services));
    server->certified_ms = clock_wall_ms();
    if (s->registry && open_ca(s, dir, err) == 0)
        rc = own_certificate_issue(s, server->certified_ms, err);
    arena_done(&a);
    return rc;
}

static int set_agent_port(void *server, bool is_open, struct err *err)
{
    struct server *s = server;
    int fd = is_open ? serve_listen_tcp(&s->state.settings.listen, err) : -1;

    if (is_open && fd < 0)
        return -1;
    serve_set_listener(s->tls_face, fd);
    if (!is_open)
        server_modules_tell(&s->state, &(struct server_event){SERVER_DISCONNECTING, .why = "this server is cut off"});
    return 0;
}

static bool is_superseded(void *server)
{
    return storage_is_superseded(((const struct server *)server)->parts.api.storage);
}

static int open_faces(struct server *s, struct err *err)
{
    struct serve_options o = {.handle = api_handle,
                              .owner = &s->parts.api,
                              .body_max = BODY_BYTES,
                              .body_limit = api_body_limit,
                              .identify = local_user_identify,
                              .idle_ms = IDLE_MS,
                              .server_name = "weft"};
    int fd = serve_listen_unix(server_socket_path(&s->state.settings), 0666, err);

    if (fd < 0)
        return -1;
    o.connections_max = UNIX_SOCKETS;
    s->unix_face = serve_new(s->state.loop, fd, &o, err);
    fd = s->unix_face ? serve_listen_tcp(&s->state.settings.listen, err) : -1;
    if (fd < 0)
        return -1;
    o.connections_max = CONNECTIONS;
    o.handle = s->parts.api.port.handle;
    o.body_limit = s->parts.api.port.body_limit;
    o.on_http2 = s->parts.api.port.on_http2;
    s->tls_face = serve_new(s->state.loop, fd, &o, err);
    s->lapses = s->tls_face ? lapses_new(&s->state, s->unix_face, s->tls_face, err) : NULL;
    if (!s->lapses)
        return -1;
    s->steering = steering_new(
        &s->state, &(struct steering_options){set_agent_port, is_superseded, s});
    s->tickets = tls_tickets_new();
    if (use_own(s, err))
        return -1;
    s->metrics_port = metrics_port_new(&s->parts.api, err);
    return s->metrics_port || err->code == ERR_NONE ? 0 : -1;
}

static void close_faces(void *server)
{
    struct server *s = server;

    lapses_free(s->lapses);
    steering_free(s->steering);
    serve_free(s->unix_face);
    serve_free(s->tls_face);
    metrics_port_free(s->metrics_port);
    tls_tickets_unref(s->tickets);
}

static void close_state(struct server_state *s)
{
    map_done(&s->stats.targets);
    creds_unref(s->creds);
    ca_close(s->ca);
    registry_close(s->registry);
    revision_close(s->revisions);
    store_close(s->store);
}

/* Before threads start: they inherit the mask, or a signal would find one of them and end us. */
static int catch_signals(struct err *err)
{
    sigset_t set;
    int fd;

    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    if (sigprocmask(SIG_BLOCK, &set, NULL) ||
        (fd = signalfd(-1, &set, SFD_NONBLOCK | SFD_CLOEXEC)) < 0)
        return err_errno(err, ERR_IO, "signals");
    return fd;
}

static void serve_until_stopped(struct server *s, int signal_fd)
{
    char at[ADDR_TEXT_MAX];

    task_init(&s->task, s->state.loop, run);
    watch_init(&s->signals, &s->task, signal_fd, NOTE_SIGNAL, 0);
    watch_want(&s->signals, true, false);
    timer_init(&s->renew_timer, &s->task, NOTE_RENEW);
    s->has_timers = true;
    schedule_renewal(s);
    timer_init(&s->sweep_timer, &s->task, NOTE_SWEEP);
    s->sweep_due_ms = loop_now_ms(s->state.loop) + SWEEP_MS;
    s->sweep_job = (struct job){.start = schedule_sweep, .stop = end_sweeps, .arg = s};
    jobs_add(&s->state.jobs, &s->sweep_job);
    timer_init(&s->clock_timer, &s->task, NOTE_CLOCK);
    timer_in(&s->clock_timer, BACKOFF_OUTAGE_MS / 2);
    timer_init(&s->report_timer, &s->task, NOTE_REPORT);
    notify_open(&s->notify);
    if (s->notify.fd >= 0)
        timer_in(&s->report_timer, 1);
    log_info("server runs version=%s agents=%s api=%s revision=%lld", WEFT_VERSION,
             addr_format(&s->state.settings.listen, at), server_socket_path(&s->state.settings),
             (long long)revision_current(s->state.revisions));
    loop_run(s->state.loop);
    watch_close(&s->signals);
    s->has_timers = false;
    timer_stop(&s->renew_timer);
    timer_stop(&s->clock_timer);
    jobs_remove(&s->state.jobs, &s->sweep_job);
    timer_stop(&s->report_timer);
    notify_close(&s->notify);
    task_forget(&s->task);
}

static bool runs_hooks(const struct server_settings *s)
{
    bool runs = s->backup_command != NULL;

    SERVER_MODULES_ASK(runs, runs_programs, s);
    return runs;
}

static void confine(const struct server_settings *s)
{
    struct err why;

    if (s->confine == SERVER_CONFINE_OFF)
        return;
    if (runs_hooks(s))
        launcher_start();
    if (confine_filter(CONFINE_OWN_CALLS, &why))
        log_warn("system calls are not filtered: %s", why.text);
}

static int run_server(const struct args *a)
{
    struct server s = {
        .parts = {.state = &s.state, .certify = certify, .close_listeners = close_faces, .arg = &s}};
    struct arena arena;
    struct err err;
    int rc = -1, fd;

    arena_init(&arena);
    map_init(&s.state.stats.targets);
    log_name("weft-server");
    core_dump_configure();
    crash_install("weft-server");
    if (gethostname(s.state.name, sizeof(s.state.name) - 1))
        (void)snprintf(s.state.name, sizeof(s.state.name), "server");
    if (args_has(a, "debug"))
        log_level = LOG_DEBUG;
    if (server_settings_read(server_config_path(a, &arena), &arena, &s.state.settings, &err) ||
        tls_start(12, &err))
        goto out;
    if (s.state.settings.ignored)
        LOG_AT(level_differs(s.state.settings.ignored) ? LOG_WARN : LOG_INFO, "server.ini: %s",
               str_cstr(level_describe(s.state.settings.ignored, &arena)));
    s.state.config_dir = args_path(a, "config-dir", "WEFT_CONFIG_DIR", SERVER_CONFIG_DIR);
    owner_serve(owner_of_folder(s.state.settings.state_dir));
    if (s.state.settings.name)
        str_fit(s.state.name, sizeof(s.state.name), str_from(s.state.settings.name));
    (void)umask(077); /* what others may read says so when it is made */
    confine(&s.state.settings);
    crash_record_open(server_socket_path(&s.state.settings), "server", notify_is_service());
    s.state.loop = loop_new(&err);
    fd = s.state.loop ? catch_signals(&err) : -1;
    if (fd < 0 || crypto_start(1, 4096, &err))
        goto out;
    s.state.stats.started_ms = loop_now_ms(s.state.loop);
    if (open_state(&s, &err) == 0 && server_parts_open(&s.parts, &err) == 0 &&
        open_faces(&s, &err) == 0) {
        ownership_note_exposed(&s.state.settings, &s.exposed);
        serve_until_stopped(&s, fd);
        problem_clear(&s.exposed);
        rc = server_check_membership(&s.state, &err);
        if (rc) /* so that commands on this machine turn to its agent */
            (void)unlink(server_socket_path(&s.state.settings));
    }
    server_parts_close(&s.parts);
    if (storage_has_ended(s.parts.api.storage, &err))
        rc = -1;
    storage_close(s.parts.api.storage);
    close_state(&s.state);
    crypto_stop();
out:
    if (s.state.loop)
        loop_free(s.state.loop);
    arena_done(&arena);
    crash_record_close();
    return rc ? command_failed(&err) : EXIT_DONE;
}

/* ---- commands ---- */

#define SERVER_OWNER_FLAG                                                                          \
    {"user", 'u', FLAG_TEXT, "NAME",                                                               \
     "For root: the server's account, which will own the files (default: weft-server, if that "    \
     "account exists and the folder is the default one)."}

static const struct flag init_flags[] = {
    JSON_FLAG,
    {"listen",         'l', FLAG_TEXT, "IP:PORT",         "Where agents connect (default port 15012 of all addresses)."},
    {"advertise",      'a', FLAG_TEXT, "HOST:PORT[,...]",
     "How hosts reach this server; printed in join tokens."                                                          },
    {"cluster", 0, FLAG_SWITCH, NULL, "Keep the state in an etcd that weft runs, so that further servers can join."},
    {"name", 0, FLAG_TEXT, "NAME", "Name of this server (default: that of the machine)."},
    {"link-listen", 0, FLAG_TEXT, "IP:PORT", "Where other servers connect (default port 15013 at the address of --listen)."},
    {"link-advertise", 0, FLAG_TEXT, "HOST:PORT", "How they reach it (default: its port at the first host of --advertise)."},
    {"trust-domain",   0,   FLAG_TEXT, "NAME",
     "Trust domain of SPIFFE identities (default cluster.local). It cannot be changed later."                                                       },
    {"domain",         0,   FLAG_TEXT, "NAME",
     "Domain of service names, NAME.NAMESPACE.svc.DOMAIN (default cluster.local). It cannot be changed later."                                },
    {"root-namespace", 0,   FLAG_TEXT, "NAME",
     "Namespace whose policies apply to the whole mesh (default istio-system)."                                                  },
    {"ca",             0,   FLAG_TEXT, "DIR",
     "Use the certificate authority in DIR: ca-cert.pem, ca-key.pem, root-cert.pem and cert-chain.pem, as in Istio's cacerts."},
    PASSPHRASE_FLAG,
    {"state-dir",      0,   FLAG_TEXT, "DIR",             "Database and CA (default /var/lib/weft, or $WEFT_STATE_DIR)."},
    SERVER_OWNER_FLAG,
    {"config-dir",     0,   FLAG_TEXT, "DIR",             "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."       },
    {"socket",         0,   FLAG_TEXT, "PATH",            "Local API (default /run/weft/api.sock, or $WEFT_SOCKET)." },
    {"start", 0, FLAG_SWITCH, NULL, "Enable and start weft-server.service."},
};

static const struct flag join_flags[] = {
    JSON_FLAG,
    {"advertise", 'a', FLAG_TEXT, "HOST:PORT[,...]", "How hosts reach this server."},
    {"listen", 'l', FLAG_TEXT, "IP:PORT", "Where agents connect (default port 15012 of all addresses)."},
    {"name", 0, FLAG_TEXT, "NAME", "Name of this server (default: that of the machine)."},
    {"link-listen", 0, FLAG_TEXT, "IP:PORT", "Where the other servers connect (default port 15013 at the address of --listen)."},
    {"link-advertise", 0, FLAG_TEXT, "HOST:PORT", "How they reach it (default: its port at the first host of --advertise)."},
    {"ca", 0, FLAG_TEXT, "FILE", "For your own etcd: its authority (default: the same path as on the writer)."},
    {"cert", 0, FLAG_TEXT, "FILE", "Client certificate for etcd (default: the same path as on the writer)."},
    {"key", 0, FLAG_TEXT, "FILE", "Its key (default: the same path as on the writer)."},
    {"token-file", 0, FLAG_TEXT, "FILE", "Read the token from a file."},
    {"replace", 0, FLAG_SWITCH, NULL, "Move the files of a former server on this machine into a folder replaced-TIME first. If the mesh still lists that server, it needs weft server remove."},
    {"ca-passphrase-file", 0, FLAG_TEXT, "FILE", "Passphrase of the authority's keys, if they have one: the first line of FILE."},
    {"state-dir", 0, FLAG_TEXT, "DIR", "Database and CA (default /var/lib/weft, or $WEFT_STATE_DIR)."},
    SERVER_OWNER_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"socket", 0, FLAG_TEXT, "PATH", "Local API (default /run/weft/api.sock, or $WEFT_SOCKET)."},
    {"start", 0, FLAG_SWITCH, NULL, "Enable and start weft-server.service."},
};

static const struct flag check_flags[] = {
    JSON_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"state-dir",  0, FLAG_TEXT, "DIR", "Database and CA (default: state_dir of server.ini)."          },
    PASSPHRASE_FLAG,
};

static const struct flag run_flags[] = {
    {"config-dir", 0, FLAG_TEXT,   "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"debug",      0, FLAG_SWITCH, NULL,  "Log every step."                                   },
};

static const struct flag list_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

static const struct flag remove_flags[] = {
    {"force", 0, FLAG_SWITCH, NULL, "Remove it although it has the only root.key, or hosts or a join token may know no other server."},
    JSON_FLAG,
    CALL_SOCKET_FLAG,
};

static const struct flag backup_flags[] = {
    {"keep", 0, FLAG_TEXT, "N", "With a folder: then delete all but the newest N backups that this command has put there."},
    {"child", 0, FLAG_SWITCH, NULL, "For the server itself: end when the parent process does, and add no row to the audit log."},
    CALL_CONTEXT_FLAG,
    JSON_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
};

static const struct flag restore_flags[] = {
    JSON_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"state-dir",  0, FLAG_TEXT, "DIR",
     "Database and CA, if there is no server.ini yet (default: as in the backup)."          },
    {"open-access", 0, FLAG_SWITCH, NULL, "Also undo later changes that took access away."},
    {"force", 0, FLAG_SWITCH, NULL, "Restore although another server of the mesh is running."},
    SERVER_OWNER_FLAG,
};

static const struct flag move_flags[] = {
    JSON_FLAG,
    {"to", 0, FLAG_TEXT, "etcd|sqlite", "Where the mesh's state is kept from now on."},
    {"endpoints", 0, FLAG_TEXT, "URL[,...]", "The members of your own etcd, as https://HOST:PORT."},
    {"ca", 0, FLAG_TEXT, "FILE", "The authorities that signed etcd's certificates."},
    {"cert", 0, FLAG_TEXT, "FILE", "This server's client certificate for etcd."},
    {"key", 0, FLAG_TEXT, "FILE", "The key of that certificate."},
    {"prefix", 0, FLAG_TEXT, "PATH", "An unused prefix of keys in etcd (default /weft)."},
    {"force", 0, FLAG_SWITCH, NULL, "Move to sqlite although hosts may not know this server."},
    CALL_SOCKET_FLAG,
};

static const struct flag upgrade_flags[] = {JSON_FLAG, CALL_SOCKET_FLAG};

static const struct flag recover_flags[] = {
    JSON_FLAG,
    {"config-dir", 0, FLAG_TEXT, "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
    {"force", 0, FLAG_SWITCH, NULL, "Recover although etcd answers, or another server is running or has newer changes."},
};

static const struct flag etcd_flags[] = {
    {"state-dir", 0, FLAG_TEXT, "DIR", "The server's state folder (default /var/lib/weft, or $WEFT_STATE_DIR)."},
    {"child", 0, FLAG_SWITCH, NULL, "End when the parent process does."},
};

static const struct flag chown_flags[] = {
    {"user", 'u', FLAG_TEXT, "NAME", "The server's account (default weft-server)."},
    {"config-dir", 0, FLAG_TEXT, "DIR", "Settings (default /etc/weft, or $WEFT_CONFIG_DIR)."},
};

const struct command server_commands[] = {
    {"server init", "[flags]", "Create the certificate authority, database and settings of a new mesh, and print a join command.",
     "Run it once, on the machine that will be the control plane:\n\n"
     "  weft server init --advertise 10.0.0.5:15012 --start\n\n"
     "--cluster needs the program etcd (systemctl mask etcd; apt install etcd-server).",
     init_flags, COUNT(init_flags), 0, 0, server_init},
    {"server run", "[flags]", "Run the control plane in the foreground.", NULL, run_flags, COUNT(run_flags), 0, 0, run_server},
    {"server join", "[TOKEN] [flags]", "Make this machine a further server of a mesh on etcd.",
     "The token comes from weft token create --server. If weft runs the mesh's etcd, the machine needs the program etcd and\n"
     "gets a member; ports 15013, 15015 and 15016 must be open between the servers, which the command checks. With your own etcd,\n"
     "it needs a client certificate and port 15013. Agents learn of the new server by themselves.\n\n"
     "  weft server join TOKEN --advertise 10.0.0.6:15012 --start",
     join_flags, COUNT(join_flags), 0, 1, server_join},
    {"server list", "[flags]", "List the servers of the mesh, with their state and the writer.",
     "A server is up; stale, without contact with etcd; cut-off, long without contact with the writer; unreachable from the\n"
     "server that is asked; or down.",
     list_flags, COUNT(list_flags), 0, 0, server_list},
    {"server remove", "SERVER [flags]", "Remove one of several servers from the mesh.",
     "SERVER is a name or an ID. The server stops if it runs, and its agents go to the others. The command is refused if a host\n"
     "may know no other server: one that is away or an Envoy, that joined before the others did.\n"
     "It is also refused if a join token in use names no other server, or if this one has the only copy of the root's key.\n\n"
     "  weft server remove control-3",
     remove_flags, COUNT(remove_flags), 1, 1, server_remove},
    {"server move", "--to etcd|sqlite [flags]",
     "Move the mesh's state to etcd, for several servers, or back.",
     "The server keeps serving. Without --endpoints, weft runs etcd itself, which must be installed\n"
     "(systemctl mask etcd; apt install etcd-server).\n"
     "With your own etcd, the server reads the three files at every connection, so its\n"
     "account must be able to. On a server that uses such an etcd already, the command changes the\n"
     "endpoints or files that are given. With --to sqlite the writer goes on alone, and the\n"
     "other servers stop. That is refused if a host may know only those.\n\n"
     "  weft server move --to etcd\n"
     "  weft server move --to etcd --endpoints https://10.0.0.5:2379,https://10.0.0.6:2379 \\\n"
     "      --ca /etc/weft/etcd-ca.pem --cert /etc/weft/etcd.pem --key /etc/weft/etcd.key\n"
     "  weft server move --to sqlite",
     move_flags, COUNT(move_flags), 0, 0, server_move},
    {"server rotate-key", "[flags]", "Replace the key that seals the mesh's state in etcd.",
     "All servers must be up. If weft runs etcd, its authority is replaced too, and each member restarts twice, one at a time.\n"
     "Changes may pause for some seconds. If the command is interrupted, repeat it.",
     upgrade_flags, COUNT(upgrade_flags), 0, 0, server_rotate_key},
    {"server recover", "[flags]", "Go on with this server after etcd has lost its majority or its data for good.",
     "Run it on one server that is left, and stop any others first. Its copy becomes the mesh's state; changes that only other\n"
     "machines had are lost. If weft runs etcd, the server creates a new cluster; otherwise it runs alone until weft server move.\n"
     "The command stops and starts weft-server.service. Add the other servers again with weft server join --replace.",
     recover_flags, COUNT(recover_flags), 0, 0, server_recover},
    {"server etcd", "[flags]", "Run this server's member of etcd in the foreground.",
     "weft-etcd.service runs it. Without that unit, weft server run does. Variables of etcd, such as ETCD_QUOTA_BACKEND_BYTES,\n"
     "apply, except for names, addresses and certificates.",
     etcd_flags, COUNT(etcd_flags), 0, 0, server_etcd},
    {"server chown", "[flags]", "Give the server's files to its account.",
     "weft-server.service runs it as root before each start. The account gets the state folder except for agent/, the folder\n"
     "/run/weft-server, and the keys in /etc/weft that the server's settings name if they belong to the account weft. No link\n"
     "is followed. If the database changes its owner, the server must be stopped, and weft-etcd.service is restarted.",
     chown_flags, COUNT(chown_flags), 0, 0, server_chown},
    {"server upgrade", "[flags]", "End a rolling upgrade of the servers.",
     "Run it when all servers have the new version. It allows the newest format of rows that they\n"
     "all read. Until then a server can be downgraded; afterwards an older one may not start.",
     upgrade_flags, COUNT(upgrade_flags), 0, 0, server_upgrade},
    {"server check", "[flags]", "Verify database and CA integrity. The server must be stopped.",
     "Reads every page of the database, every object of every stored revision, the hash chain of the audit log, the hosts with\n"
     "their keys, the tokens with their uses, and checks that the parts of the CA belong together. It changes nothing. The exit\n"
     "code is 1 if there is an inconsistency.\n\n"
     "  systemctl stop weft-server\n  weft server check",
     check_flags, COUNT(check_flags), 0, 0, server_check},
    {"backup", "FILE [flags]", "Back up the whole server to one file.",
     "A consistent copy of the database, the certificate authority with its keys, server.ini and any store.key. The server may be running.\n"
     "FILE must not exist; if it is a folder, the file in it is named after the machine and the time; - is standard output.\n"
     "Only the owner can read the file (0600), because anyone who has it can impersonate any host of the mesh.\n\n"
     "With --context, or on a machine without server.ini that is logged in, the backup comes from that server, which must\n"
     "have remote_backup = on. A server with keep_backups in server.ini makes one each day, and latest.backup after each change.\n\n"
     "  weft backup /root/weft.backup\n  weft backup /var/backups --keep 14\n  weft backup - | gzip > weft.backup.gz",
     backup_flags, COUNT(backup_flags), 1, 1, server_backup},
    {"restore", "FILE [flags]", "Restore a server from a backup, on this machine or a new one.",
     "FILE may be - for standard input, or a folder with a latest.backup. The server must be stopped. Existing files are moved to a folder, whose name is printed at the end; restore that folder to\n"
     "undo the command. An existing server.ini is kept; it must belong to the same mesh. If the replaced database can be read, hosts\n"
     "that joined after the backup stay members, ejected ones stay out, and used join tokens stay used.\n\n"
     "A restored server runs alone, without etcd, so all other servers must be stopped too. It returns to them only by\n"
     "weft server join.\n\n"
     "  systemctl stop weft-server\n  weft restore /root/weft.backup\n  systemctl start weft-server",
     restore_flags, COUNT(restore_flags), 1, 1, server_restore},
};
const size_t server_command_count = COUNT(server_commands);
