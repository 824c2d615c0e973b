/* The state of the store, as status, problems and metrics. */
#include <sys/statvfs.h>

#include "cmd/server/storage/grpc_transport.h"
#include "cmd/server/storage/managed_etcd.h"
#include "cmd/server/storage/member_checks.h"
#include "cmd/server/storage/storage_parts.h"
#include "mesh/base/clock.h"
#include "mesh/base/metric_text.h"
#include "mesh/base/text.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "pki/cert.h"
#include "pki/lifetime.h"

#define ROUNDS_TOLD    2u /* a member that fails once may be restarting */
#define QUOTA_PERCENT  80
#define DISK_LOW_BYTES (UINT64_C(256) << 20) /* or a tenth of a disk that is smaller */

static void write_failed_endpoints(const struct storage *st, struct json_writer *w)
{
    const struct etcd_member_report *r;

    json_array(w, "failedEndpoints");
    for (size_t i = 0; (r = member_checks_report(st->checks, i)); i++) {
        if (r->bad_rounds == 0)
            continue;
        json_object(w, NULL);
        json_cstr(w, "endpoint", r->endpoint);
        json_cstr(w, "detail", r->why.text);
        json_end(w);
    }
    json_end(w);
}

void storage_write_status(struct storage *st, struct json_writer *w)
{
    struct store *store = st->server->store;
    struct etcd_status status;

    json_cstr(w, "engine", store_is_shared(store) ? "etcd" : "sqlite");
    json_int(w, "seq", store_seq(store));
    json_flag(w, "moving", st->moved != NULL);
    if (!store_is_shared(store))
        return;
    etcd_store_status(st->etcd, &status);
    etcd_settings_write(status.settings, w);
    write_failed_endpoints(st, w);
    json_bool(w, "writer", store_is_writer(store));
    json_bool(w, "stale", store_is_stale(store));
    json_int(w, "etcdRevision", status.revision);
    if (status.current_ms >= 0)
        json_time(w, "currentAt", clock_wall_ms() - status.current_ms);
}

/* ---- problems ---- */

/* The name of the server beside which weft runs this member; empty if there is none. */
static struct str server_of(const struct storage *st, const struct etcd_member_report *r,
                            struct arena *a)
{
    const struct peers *peers = st->server->peers;

    for (size_t i = 0; st->managed && i < peers_count(peers); i++) {
        const struct peer_server *x = peers_at(peers, i);
        struct str address = own_member_address(x->link, OWN_MEMBER_CLIENT_PORT, a);

        if (str_eq(arena_printf(a, "https://%s", str_cstr(address)), str_from(r->endpoint)))
            return x->name;
    }
    return STR_NONE;
}

static void add_failure(const struct storage *st, const struct etcd_member_report *r,
                        struct arena *a, struct problems *p)
{
    struct str server = server_of(st, r, a);

    if (str_eq(server, str_from(st->server->name)) && managed_etcd_has_lost_address(st->managed))
        return; /* managed_etcd_problems() has the remedy */
    if (server.n > 0)
        problems_add(
            p, PROBLEM_ETCD_MEMBER,
            "etcd's member %s on server %.*s does not answer (%s), so a further failure "
            "may stop all changes: check its ports and the MTU, or there run systemctl start "
            "weft-server " OWN_MEMBER_UNIT
            "; if that machine is gone or has a new address: weft server remove %.*s",
            r->endpoint, STR_ARG(server), r->why.text, STR_ARG(server));
    else if (!st->managed)
        problems_add(p, PROBLEM_ETCD_MEMBER,
                     "etcd's member %s does not answer (%s), so a further failure may stop all "
                     "changes: start or replace it, check the MTU, or correct the list with weft "
                     "server move --to "
                     "etcd --endpoints",
                     r->endpoint, r->why.text);
}

static void add_stall(const struct storage *st, const struct etcd_member_report *r,
                      struct problems *p)
{
    problems_add(p, PROBLEM_ETCD_MEMBER,
                 "etcd's member %s answers small requests of server %s, but no large ones: "
                 "correct the MTU between them%s",
                 r->endpoint, st->server->name,
                 r->status.is_leader && !st->managed
                     ? ". It is etcd's leader, so stop it if changes fail"
                     : "");
}

static void add_expiry(const char *whose, int64_t not_before_ms, int64_t not_after_ms,
                       const char *remedy, struct problems *p)
{
    struct buf when;

    if (!not_after_ms || !lifetime_ends_soon(not_before_ms, not_after_ms, clock_wall_ms()))
        return;
    buf_init(&when, 64);
    time_format(&when, not_after_ms, false);
    problems_add(p, PROBLEM_ETCD_CERTIFICATE,
                 "%s is valid until %.*s, and nothing can change after that: %s", whose,
                 STR_ARG(buf_str(&when)), remedy);
    buf_done(&when);
}

static void add_own_expiries(const struct etcd_settings *s, struct arena *a, struct problems *p)
{
    struct cert_info c;

    if (grpc_transport_certificate(s->cert_file, false, &c))
        add_expiry("this server's certificate for etcd", c.not_before_ms, c.not_after_ms,
                   arena_printf(a, "replace %s", s->cert_file).p, p);
    if (grpc_transport_certificate(s->ca_file, true, &c))
        add_expiry("the certificate of etcd's authority", c.not_before_ms, c.not_after_ms,
                   arena_printf(a, "renew it in %s and on the members", s->ca_file).p, p);
}

static const char *space_remedy(const struct storage *st, int64_t revision, struct arena *a)
{
    if (st->managed)
        return "weft compacts and defragments it; if this lasts, set ETCD_QUOTA_BACKEND_BYTES on "
               "each server with systemctl edit " OWN_MEMBER_UNIT ", and restart that unit";
    return arena_printf(a,
                        "run etcdctl compact %lld, etcdctl defrag --cluster and etcdctl alarm "
                        "disarm, and give etcd --auto-compaction-retention=1h or a larger "
                        "--quota-backend-bytes",
                        (long long)revision)
        .p;
}

/* Returns whether a member has raised the alarm of a full quota. */
static bool add_members(const struct storage *st, const struct etcd_status *status, struct arena *a,
                        struct problems *p)
{
    bool reaches_any =
        status->trouble != ETCD_TROUBLE_UNREACHABLE && status->trouble != ETCD_TROUBLE_DENIED;
    const struct etcd_member_report *r, *fullest = NULL;
    bool is_full = false;

    for (size_t i = 0; (r = member_checks_report(st->checks, i)); i++) {
        const struct etcd_member_status *s = &r->status;

        if (reaches_any && r->bad_rounds >= ROUNDS_TOLD)
            add_failure(st, r, a, p);
        else if (r->bad_rounds == 0 && r->stalled_rounds >= ROUNDS_TOLD)
            add_stall(st, r, p);
        add_expiry(arena_printf(a, "the certificate of etcd's member %s", r->endpoint).p,
                   r->not_before_ms, r->not_after_ms,
                   st->managed ? "start weft-server on that machine, which renews it"
                               : "renew it, and the member's certificate for its peers",
                   p);
        if (s->corrupt_member)
            problems_add(p, PROBLEM_ETCD_CORRUPT,
                         "etcd has found that the data of its member %llx is corrupt, and takes no "
                         "changes: %s",
                         (unsigned long long)s->corrupt_member,
                         st->managed ? "stop the other servers, and run weft server recover --force"
                                     : "replace that member, and run etcdctl alarm disarm");
        is_full |= s->full_member != 0;
        if (s->quota_bytes && s->bytes > s->quota_bytes / 100 * QUOTA_PERCENT)
            fullest = r;
    }
    if (fullest && !is_full && status->trouble != ETCD_TROUBLE_FULL)
        problems_add(p, PROBLEM_ETCD_QUOTA,
                     "etcd's member %s has used over %d%% of its quota of %lld MiB, at which all "
                     "changes and renewals stop: %s",
                     fullest->endpoint, QUOTA_PERCENT,
                     (long long)(fullest->status.quota_bytes >> 20),
                     space_remedy(st, status->revision, a));
    return is_full;
}

static void note_two_members(const struct storage *st, struct problems *p)
{
    const struct etcd_members *members = member_checks_members(st->checks);
    size_t voters = 0;

    for (size_t i = 0; members && i < members->count; i++)
        voters += !members->all[i].is_learner;
    if (voters == 2 && st->managed)
        problems_note(p, STORAGE_TWO_SERVERS);
    else if (voters == 2)
        problems_note(p,
                      "etcd has two members, and so survives the failure of neither: add a third");
}

/* A recovery is wrong while another server follows etcd. */
static const char *unreachable_remedy(const struct storage *st, struct arena *a)
{
    const struct peers *peers = st->server->peers;

    if (!st->managed)
        return "";
    for (size_t i = 1; i < peers_count(peers); i++) {
        const struct peer_server *x = peers_at(peers, i);

        if (x->is_reachable && !x->status.is_stale)
            return arena_printf(a,
                                ". Server %.*s still follows etcd: open etcd's ports for %s, or if "
                                "it is from a snapshot, run weft server remove %s on another "
                                "server, and weft server join TOKEN --replace --start on it",
                                STR_ARG(x->name), st->server->name, st->server->name)
                .p;
    }
    return " (systemctl start weft-server " OWN_MEMBER_UNIT "); if they are lost for good, run "
           "weft server recover on one server";
}

static void add_trouble(const struct storage *st, const struct etcd_status *status, struct arena *a,
                        struct problems *p)
{
    const char *why = status->why.text;

    switch (status->trouble) {
    case ETCD_TROUBLE_NONE:
        if (store_is_stale(st->server->store))
            problems_add(p, PROBLEM_ETCD_BEHIND,
                         "this server's copy has not caught up with etcd: wait, and if that lasts, "
                         "check the load of this machine and of etcd");
        break;
    case ETCD_TROUBLE_UNREACHABLE:
        problems_add(p, PROBLEM_ETCD_UNREACHABLE, "%s%s", why, unreachable_remedy(st, a));
        break;
    case ETCD_TROUBLE_DENIED:
        problems_add(p, PROBLEM_ETCD_DENIED, "%s%s", why,
                     st->managed
                         ? "; if this server was removed, or the mesh was recovered without it, "
                           "add it with weft server join --replace, after weft server remove if it "
                           "is still listed"
                         : "");
        break;
    case ETCD_TROUBLE_FULL:
        problems_add(
            p, PROBLEM_ETCD_FULL,
            "etcd's quota is used up, so nothing can change and no certificate is renewed: %s",
            space_remedy(st, status->revision, a));
        break;
    case ETCD_TROUBLE_SET_BACK:
    case ETCD_TROUBLE_SUPERSEDED:
        problems_add(p, PROBLEM_ETCD_SET_BACK, "%s", why);
        break;
    case ETCD_TROUBLE_FOREIGN:
    case ETCD_TROUBLE_TWIN:
    case ETCD_TROUBLE_CLOSED:
    case ETCD_TROUBLE_TOO_OLD:
        problems_add(p, PROBLEM_ETCD_MISMATCH, "%s", why);
        break;
    case ETCD_TROUBLE_COPY:
        problems_add(p, PROBLEM_ETCD_COPY, "%s", why);
        break;
    }
}

bool storage_has_room(const char *dir, uint64_t bytes)
{
    struct statvfs fs;

    return statvfs(dir, &fs) || fs.f_blocks == 0 || (uint64_t)fs.f_bavail * fs.f_frsize >= bytes;
}

static void add_low_disk(const struct server_state *s, struct problems *p)
{
    struct statvfs fs;
    uint64_t free_bytes;

    if (statvfs(s->settings.state_dir, &fs))
        return; /* a disk that fails shows at the next change */
    free_bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
    if (free_bytes < MIN(DISK_LOW_BYTES, (uint64_t)fs.f_blocks * fs.f_frsize / 10))
        problems_add(p, PROBLEM_SERVER_DISK,
                     "server %s has only %llu MiB free at %s, and fails when that disk is full: "
                     "free some space",
                     s->name, (unsigned long long)(free_bytes >> 20), s->settings.state_dir);
}

void storage_problems(struct storage *st, struct problems *p)
{
    struct etcd_status status;
    struct arena a;

    add_low_disk(st->server, p);
    if (!storage_settings(st))
        return;
    arena_init(&a);
    etcd_store_status(st->etcd, &status);
    add_own_expiries(status.settings, &a, p);
    if (add_members(st, &status, &a, p) && !status.trouble)
        status.trouble = ETCD_TROUBLE_FULL;
    add_trouble(st, &status, &a, p);
    note_two_members(st, p);
    key_rotation_problems(st->rotation, p);
    if (st->managed)
        managed_etcd_problems(st->managed, p);
    arena_done(&a);
}

/* ---- metrics ---- */

/* Of the member with the largest database. */
static struct etcd_member_status largest_database(const struct storage *st)
{
    struct etcd_member_status largest = {0};
    const struct etcd_member_report *r;

    for (size_t i = 0; (r = member_checks_report(st->checks, i)); i++) {
        if (r->status.bytes > largest.bytes)
            largest = r->status;
    }
    return largest;
}

static void print_metrics(const struct storage *st, const struct etcd_status *s, struct buf *out)
{
    const struct etcd_member_status database = largest_database(st);
    struct store *store = st->server->store;
    const struct {
        const char *name, *type, *help;
        double value;
    } rows[] = {
        {"weft_store_writer", "gauge", "1 if this server is the writer.", store_is_writer(store)},
        {"weft_store_stale", "gauge", "1 if this server's copy may be out of date.",
         store_is_stale(store)},
        {"weft_store_seq", "gauge", "Number of the last transaction in the copy.",
         (double)store_seq(store)},
        {"weft_etcd_commits_total", "counter", "Transactions that were sent to etcd.",
         (double)s->commits},
        {"weft_etcd_commit_seconds_total", "counter",
         "Time spent waiting for transactions of etcd.", (double)s->commit_ms / 1000},
        {"weft_etcd_unknown_commits_total", "counter",
         "Transactions that etcd did not answer in time.", (double)s->unknown_commits},
        {"weft_etcd_elections_total", "counter", "Elections in which this server stood.",
         (double)s->elections},
        {"weft_etcd_listings_total", "counter",
         "Times that the copy was compared with all of etcd's rows.", (double)s->listings},
        {"weft_etcd_member_failures_total", "counter",
         "Connections to a member of etcd that failed or were given up.",
         (double)s->member_failures},
        {"weft_etcd_database_bytes", "gauge", "Size of the largest database of etcd's members.",
         (double)database.bytes},
        {"weft_etcd_quota_bytes", "gauge", "Quota of the largest database; 0 if it is not known.",
         (double)database.quota_bytes},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        metric_head(out, rows[i].name, rows[i].type, rows[i].help);
        buf_printf(out, "%s %.15g\n", rows[i].name, rows[i].value);
    }
}

void storage_metrics(struct storage *st, struct buf *out)
{
    struct etcd_status status;

    if (!store_is_shared(st->server->store))
        return;
    etcd_store_status(st->etcd, &status);
    print_metrics(st, &status, out);
}
