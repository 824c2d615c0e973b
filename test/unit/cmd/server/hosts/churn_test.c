/* Machines are replaced for 100 days, while an agent that has nothing to do with them looks on.
 *
 * The server and the agent's list of revocations are real. The machines are not: the test makes
 * their joins, certificates, registrations and calls in the store. To measure another rate:
 *
 *     WEFT_REPLACED_A_DAY=1000 build/release/test/unit/cmd/server/hosts/churn_test
 */
#include "cmd/agent/certs/revoked_hosts.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "mesh/base/limits.h"
#include "mesh/catalog/ejection.h"
#include "mesh/os/file.h"
#include "pki/holder.h"
#include "proxy/proxy.h"
#include "proxy/wire/revoked.h"
#include "proxy/worker/worker.h"
#include "store/records/caller_rows.h"
#include "test/unit/fixtures/server_world.h"

#define HOUR_MS              3600000ll
#define DAY_MS               (24 * HOUR_MS)
#define DAYS                 100
#define AUDIT_ROWS_A_MACHINE 60 /* that is replaced each day: weft server init's, at 1,000 */
#define IDENTITY             "spiffe://cluster.local/ns/default/sa/"

struct fleet {
    struct server_world m;
    struct agent_state agent;
    struct revoked_hosts *revoked;
    struct client session;
    struct str bystander;
    unsigned machines;
    size_t received, records, returned; /* by the agent: bytes, and records each way */
    int64_t written;                    /* bytes, by the agent */
};

static int64_t bytes_written(void)
{
    struct str rest, value;
    struct buf text;
    struct err err;
    int64_t bytes;
    size_t at;

    buf_init(&text, 4096);
    CHECK_INT(file_read("/proc/thread-self/io", &text, &err), 0);
    CHECK(str_find(buf_str(&text), STR("wchar: "), &at));
    rest = str_sub(buf_str(&text), at + strlen("wchar: "), text.n);
    CHECK(str_cut(&rest, '\n', &value) && str_int(value, 0, INT64_MAX, &bytes));
    buf_done(&text);
    return bytes;
}

/* ---- the agent ---- */

static void say(struct fleet *f, struct buf *message)
{
    const char head[] = {0, (char)(message->n >> 16), (char)(message->n >> 8), (char)message->n};

    client_send(&f->session, (struct str){head, sizeof(head)});
    client_send(&f->session, buf_str(message));
    buf_done(message);
}

static void take_ejections(struct fleet *f, const struct node *msg)
{
    const int64_t before = bytes_written();
    struct buf answer;

    buf_init(&answer, LIMIT_SYNC_FRAME_BYTES);
    f->records += node_get(msg, STR("items"))->count;
    f->returned += revoked_hosts_handle(f->revoked, msg, &answer);
    f->written += bytes_written() - before;
    buf_done(&answer);
}

/* Handle the messages that have arrived. Returns whether a pong was among them. */
static bool take_messages(struct fleet *f)
{
    struct str rest = client_read(&f->session);
    bool has_pong = false;

    while (rest.n >= 4) {
        const uint8_t *head = (const uint8_t *)rest.p;
        const size_t n = (size_t)head[1] << 16 | (size_t)head[2] << 8 | head[3];
        struct message message;
        struct arena a;

        if (rest.n < 4 + n)
            break;
        arena_init(&a);
        WORLD_OK(&f->m.w, message_decode(str_sub(rest, 4, n), MESSAGE_FROM_SERVER, &a, &message,
                                         &f->m.w.err));
        has_pong |= message.type == MESSAGE_PONG;
        if (message.type == MESSAGE_EJECTIONS) {
            f->received += n;
            take_ejections(f, message.root);
        }
        arena_done(&a);
        rest = str_sub(rest, 4 + n, rest.n);
    }
    rest = str_copy(rest);
    buf_clear(&f->session.in);
    buf_add(&f->session.in, rest);
    str_free(rest);
    return has_pong;
}

static void catch_up(struct fleet *f)
{
    struct buf b;
    struct json_writer w;

    server_pass(&f->m, 0);
    buf_init(&b, 64);
    w = message_begin(&b, MESSAGE_PING);
    json_end(&w);
    say(f, &b);
    RUN_UNTIL(&f->m, take_messages(f));
}

static void connect_agent(struct fleet *f)
{
    struct sender agent = sender_host(&f->m, f->bystander);
    struct json_writer w;
    struct buf b;

    agent.fields = "Upgrade: weft-sync/1\r\n";
    client_open(&f->m, &f->session,
                server_request(&f->m, agent, "GET", "/v1/agent/stream", STR("")));
    buf_done(&f->session.in);
    buf_init(&f->session.in, LIMIT_SYNC_FRAME_BYTES);
    PASS_UNTIL(&f->m, text_has(client_read(&f->session), "\r\n\r\n"));
    buf_clear(&f->session.in);
    buf_init(&b, LIMIT_SYNC_FRAME_BYTES);
    w = message_begin(&b, MESSAGE_HELLO);
    json_cstr(&w, "version", "1");
    message_write_features(&w);
    revoked_hosts_write_hello(f->revoked, &w);
    json_end(&w);
    say(f, &b);
    catch_up(f);
}

static void ignore_event(struct agent *a, enum agent_event event)
{
    (void)a;
    (void)event;
}

static struct str key_of(unsigned machine, unsigned certificate, struct arena *a)
{
    uint8_t hash[HASH_BYTES];

    hash_sha256(arena_printf(a, "%u %u", machine, certificate), hash);
    return arena_hex(a, hash, sizeof(hash));
}

static bool is_refused(struct fleet *f, unsigned machine)
{
    struct proxy_shared *shared = CONTAINER(proxy_gate(f->agent.proxy), struct proxy_shared, gate);
    uint8_t key[HASH_BYTES];

    CHECK(hex_decode(key_of(machine, 2, &f->m.w.arena), key, sizeof(key)));
    return revoked_covers(shared->revoked, key, &(struct holder_pins){{255}, {255}}, STR_NONE);
}

/* ---- the machines ---- */

static void issue(struct fleet *f, struct str host, struct str own_identity, struct arena *a)
{
    const int64_t now_ms = loop_wall_ms(f->m.state.loop);
    const struct str identities[] = {
        arena_printf(a, "spiffe://cluster.local/weft/host/%.*s", STR_ARG(host)), own_identity,
        STR(IDENTITY "web")};
    struct ledger_certificate rows[COUNT(identities)];

    for (unsigned i = 0; i < COUNT(rows); i++) {
        const struct str key = key_of(f->machines, i, a);

        rows[i] = (struct ledger_certificate){.serial = str_sub(key, 0, 32),
                                              .identity = identities[i],
                                              .host = host,
                                              .pin = key,
                                              .issued_ms = now_ms,
                                              .not_after_ms = now_ms + 3 * DAY_MS};
    }
    WORLD_OK(&f->m.w, ledger_certificate_add(f->m.w.store, rows, COUNT(rows), NULL, &f->m.w.err));
}

/* A machine joins, offers a service, calls another, and is removed. */
static void replace(struct fleet *f)
{
    struct world *w = &f->m.w;
    struct registry_port port = {.protocol = STR("http"), .port = 8080};
    struct str address = STR("10.1.2.3"), own_identity;
    const struct registry_workload web = {.ns = STR("default"),
                                          .service = STR("web"),
                                          .addresses = &address,
                                          .address_count = 1,
                                          .ports = &port,
                                          .port_count = 1};
    struct ledger_join join = {.token = STR("1a2b3c4d"), .now_ms = loop_wall_ms(f->m.state.loop)};
    struct ledger_audit audit = {.now_ms = join.now_ms,
                                 .actor = STR("token 1a2b3c4d"),
                                 .source = STR("10.1.2.3:43210"),
                                 .action = STR("host.join")};
    struct caller_row call = {.last_ms = join.now_ms};
    struct registry_host h;
    struct arena a;
    bool has_changed;

    arena_init(&a);
    f->machines++;
    join.secret_hash = key_of(0, 0, &a);
    join.pin = audit.digest = key_of(f->machines, 0, &a);
    join.host_name = audit.object = arena_printf(&a, "web-%u", f->machines);
    WORLD_OK(w, ledger_spend_token(w->store, &join, &audit, &a, &h, NULL, &w->err));
    own_identity = arena_lower(&a, arena_printf(&a, IDENTITY "host-%.*s", STR_ARG(h.id)));
    issue(f, h.id, own_identity, &a);
    WORLD_OK(w, registry_register(f->m.state.registry, h.id, &web, 1, join.now_ms, NULL,
                                  &has_changed, &w->err));
    call.pair = arena_printf(&a, "default/db %.*s", STR_ARG(own_identity));
    WORLD_OK(w, caller_rows_add(w->store, &call, 1, &w->err));
    audit = (struct ledger_audit){
        .now_ms = join.now_ms,
        .actor = STR("server"),
        .source = STR("local"),
        .action = STR("host.remove"),
        .object = arena_printf(&a, "host %.*s (%.*s)", STR_ARG(h.name), STR_ARG(h.id)),
        .message = STR("no session for longer than remove_after")};
    WORLD_OK(w, registry_host_delete(f->m.state.registry, h.id, &audit, &w->err));
    arena_done(&a);
}

/* Let time pass while the agent is not connected, and do the upkeep of `weft server run`. */
static void pass(struct fleet *f, int64_t ms, int64_t audit_rows)
{
    struct world *w = &f->m.w;
    bool has_more = true;

    client_close(&f->session);
    server_pass(&f->m, 0);
    server_pass(&f->m, ms);
    WORLD_OK(w, ledger_certificate_sweep(w->store, loop_wall_ms(f->m.state.loop),
                                         LEDGER_CERTIFICATE_KEEP_MS, NULL, &w->err));
    while (audit_rows > 0 && has_more)
        WORLD_OK(w, ledger_audit_trim(w->store, audit_rows, &has_more, &w->err));
    for (int i = 0; i < 8; i++) /* deletions go in batches */
        server_pass(&f->m, 100);
}

static void fleet_open(struct fleet *f)
{
    static const struct agent_hooks hooks = {.notify = ignore_event};
    static struct registry_grant web = {STR_INIT("default"), STR_INIT("web"), STR_INIT("")};
    struct world *w = &f->m.w;
    struct ledger_token token = {.id = STR("1a2b3c4d"),
                                 .creator = STR("uid 0 (root) pid 4711"),
                                 .uses_max = 1000000,
                                 .uses_left = 1000000,
                                 .remove_after_ms = HOUR_MS,
                                 .grants = &web,
                                 .grant_count = 1};

    *f = (struct fleet){0};
    server_open(&f->m);
    token.secret = key_of(0, 0, &w->arena);
    token.expires_ms = f->m.alice.now_ms + 365 * DAY_MS;
    WORLD_OK(w, ledger_token_add(w->store, &token, NULL, &w->err));
    f->bystander = server_add_host(&f->m, "db", "db");
    f->agent.hooks = &hooks;
    f->agent.loop = f->m.state.loop;
    f->agent.files = state_dir_new(w->dir);
    WORLD_OK(w, !(f->agent.proxy = proxy_new(&(struct proxy_options){.control = f->agent.loop,
                                                                     .workers = 1,
                                                                     .access_log_fd = -1},
                                             &w->err)));
    f->revoked = revoked_hosts_new(&f->agent, REVOKED_HOSTS_MAX);
    connect_agent(f);
}

static void fleet_close(struct fleet *f)
{
    client_close(&f->session);
    revoked_hosts_free(f->revoked);
    proxy_free(f->agent.proxy);
    state_dir_free(f->agent.files);
    server_close(&f->m);
}

static int64_t file_bytes(struct fleet *f, const char *name)
{
    struct stat st;

    CHECK_INT(stat(server_path(&f->m.w.arena, f->m.w.dir, name), &st), 0);
    return st.st_size;
}

TEST(replacements_cost_the_store_and_other_hosts_no_more_as_time_goes_on)
{
    const char *wanted = getenv("WEFT_REPLACED_A_DAY");
    int64_t a_day = 4, steps, level_rows = 0;
    struct fleet f;

    CHECK(!wanted || str_int(str_from(wanted), 1, 5000, &a_day));
    steps = 1 + a_day / 200;
    fleet_open(&f);
    for (int day = 1; day <= DAYS; day++) {
        for (int64_t step = 0; step < steps; step++) {
            while (f.machines < ((day - 1) * steps + step + 1) * a_day / steps)
                replace(&f);
            catch_up(&f);
            CHECK(is_refused(&f, f.machines));
            pass(&f, DAY_MS / steps, a_day * AUDIT_ROWS_A_MACHINE);
            connect_agent(&f);
        }
        if (day > 5)
            CHECK(is_refused(&f, f.machines - 2 * (unsigned)a_day) &&
                  !is_refused(&f, f.machines - 5 * (unsigned)a_day));
        if (day == DAYS * 6 / 10)
            level_rows = (int64_t)world_count(&f.m.w, "/");
    }
    CHECK((int64_t)world_count(&f.m.w, "/") <= level_rows + 2);
    CHECK(f.written / f.machines < 5000 && f.received / f.machines < 5000);
    CHECK_INT(f.returned, 0);
    if (wanted)
        print_message("%u machines; for each, the agent wrote %lld and received %zu bytes\n"
                      "weft.db %lld, its log %lld, ejected.json %lld bytes\n",
                      f.machines, (long long)(f.written / f.machines), f.received / f.machines,
                      (long long)file_bytes(&f, "weft.db"),
                      (long long)file_bytes(&f, "weft.db-wal"),
                      (long long)file_bytes(&f, "ejected.json"));
    fleet_close(&f);
}

TEST(an_agent_that_was_away_gets_only_what_it_has_missed_and_returns_what_the_server_lacks)
{
    struct ledger_ejection lost;
    struct fleet f;

    fleet_open(&f);
    while (f.machines < 100)
        replace(&f);
    catch_up(&f);
    client_close(&f.session);
    replace(&f);
    server_pass(&f.m, 0);
    f.records = 0;
    connect_agent(&f);
    CHECK(is_refused(&f, 1) && is_refused(&f, f.machines));
    /* The ids are random, and one sketch in a hundred cannot be read. */
    CHECK(f.records == 2 || f.records == 2 * (size_t)f.machines);
    CHECK_INT(f.returned, 0);

    client_close(&f.session);
    WORLD_OK(&f.m.w,
             ledger_removal_find(f.m.w.store, STR("web-7"), &f.m.w.arena, &lost, &f.m.w.err));
    WORLD_OK(&f.m.w, ledger_revocation_delete(f.m.w.store, &lost.host, 1, &f.m.w.err));
    server_pass(&f.m, 0);
    f.records = 0;
    connect_agent(&f);
    CHECK_INT(f.records, 0); /* a single difference can always be read */
    CHECK_INT(f.returned, 1);
    fleet_close(&f);
}

TEST(a_connected_agent_forgets_the_last_records_when_they_end)
{
    struct fleet f;

    fleet_open(&f);
    replace(&f);
    catch_up(&f);
    pass(&f, 4 * DAY_MS - 10000, 0);
    connect_agent(&f);
    CHECK(is_refused(&f, 1));
    for (int64_t ms = 0; ms < HOUR_MS + 60000; ms += 40000) {
        loop_advance(f.m.state.loop, 40000);
        catch_up(&f);
    }
    CHECK(!is_refused(&f, 1));
    CHECK_INT(world_count(&f.m.w, LEDGER_EJECTIONS), 0);
    fleet_close(&f);
}
