/* The files with the credentials of a service: when they are written, kept and deleted. */
#include "cmd/modules/workload/agent/jwts.h"

#include <sys/stat.h>
#include <sys/xattr.h>

#include "cmd/modules/grpc/agent/grpc_files.h"
#include "test/needs.h"
#include "test/unit/fixtures/identity_world.h"

#define FOLDER    "jwt/default.orders"
#define VAULT     FOLDER "/vault.jwt"
#define AWS       FOLDER "/aws.jwt"
#define MINUTE_MS 60000ll

/* The contents of a file; empty if there is none. */
static struct str text_of(struct identity_world *w, const char *name)
{
    struct str text = STR("");
    struct err absent;
    struct buf b;

    buf_init(&b, 1 << 16);
    if (file_read(identity_path(w, name), &b, &absent) == 0)
        text = arena_str(&w->arena, buf_str(&b));
    buf_done(&b);
    return text;
}

static bool exists(struct identity_world *w, const char *name)
{
    return file_exists(identity_path(w, name));
}

static bool has_problem(const char *words)
{
    struct problems p = {0};
    bool has = false;
    size_t at;

    problems_add_raised(&p);
    for (size_t i = 0; i < p.problems.count; i++)
        has |= str_find(p.problems.items[i], str_from(words), &at);
    problems_done(&p);
    return has;
}

static void open_with_tokens(struct identity_world *w)
{
    identity_open(w);
    identity_grant(w);
    CHECK(exists(w, VAULT) && exists(w, AWS));
}

static void follow(struct identity_world *w)
{
    jwts_follow(w->jwts);
    identity_pass(w, 0);
}

/* Let time pass while every request gets this answer. */
static void fail_for(struct identity_world *w, int64_t ms, unsigned status, const char *body)
{
    for (int64_t passed_ms = 0; passed_ms < ms; passed_ms += 5000) {
        identity_pass(w, 5000);
        if (w->done)
            identity_answer(w, status, body);
    }
}

/* Check that the ACL gives these rights to this user, and none to the group and to others. */
static void check_access(struct identity_world *w, const char *name, uint32_t user, unsigned rights)
{
    uint8_t acl[64];
    struct stat st;
    uint32_t id;

    CHECK_INT(getxattr(identity_path(w, name), "system.posix_acl_access", acl, sizeof(acl)), 44);
    memcpy(&id, acl + 16, sizeof(id));
    CHECK_INT(le32toh(id), user);
    CHECK_INT(acl[14] & acl[30], rights); /* the user's entry, and the mask */
    CHECK_INT(acl[22], 0);                /* the group's */
    CHECK_INT(stat(identity_path(w, name), &st), 0);
    CHECK_INT(st.st_mode & 07, 0);
}

/* Hold the folder as a mount does. */
static FILE *hold(struct identity_world *w, const char *name)
{
    FILE *held = fopen(identity_path(w, name), "r");

    CHECK(held != NULL);
    return held;
}

static void check_still_mounted(FILE *held)
{
    struct stat st;

    CHECK_INT(fstat(fileno(held), &st), 0);
    CHECK(st.st_nlink > 0);
    CHECK_INT(fclose(held), 0);
}

TEST(only_the_user_of_the_service_may_read_a_token)
{
    struct identity_world w;
    FILE *mount;

    test_needs("user_ids");
    open_with_tokens(&w);
    check_access(&w, FOLDER, geteuid(), 5);
    check_access(&w, VAULT, geteuid(), 4);
    mount = hold(&w, FOLDER);
    w.orders.calls.user = 52001;
    follow(&w);
    check_access(&w, FOLDER, 52001, 5);
    check_access(&w, VAULT, 52001, 4);
    identity_stop(&w);
    w.orders.calls.user = 52002;
    identity_start(&w);
    check_access(&w, VAULT, 52002, 4);
    check_still_mounted(mount);
    identity_close(&w);
}

TEST(tokens_are_renewed_together_after_a_sixth_of_their_life)
{
    struct identity_world w;
    struct str first;

    open_with_tokens(&w);
    first = text_of(&w, VAULT);
    identity_pass(&w, 10 * MINUTE_MS - 1);
    CHECK_INT(w.requests, 1);
    identity_pass(&w, MINUTE_MS + 1);
    identity_grant(&w);
    CHECK(w.requests == 2 && !w.done);
    CHECK(text_of(&w, VAULT).n && !str_eq(text_of(&w, VAULT), first));
    identity_close(&w);
}

TEST(without_a_server_a_token_outlasts_a_restart_and_becomes_a_problem)
{
    struct identity_world w;
    struct str first;
    FILE *mount;

    open_with_tokens(&w);
    identity_send_keys(&w, jwt_world()->jwks);
    first = text_of(&w, VAULT);
    mount = hold(&w, FOLDER);
    identity_stop(&w);
    identity_start(&w);
    CHECK_INT(w.requests, 1);
    CHECK(str_eq(jwts_keys(w.jwts), jwt_world()->jwks));
    fail_for(&w, 29 * MINUTE_MS, 0, "");
    CHECK(!has_problem("jwt."));
    CHECK(w.requests < 50);
    fail_for(&w, 2 * MINUTE_MS, 503, "");
    CHECK(has_problem("past half of its lifetime"));
    CHECK(str_eq(jwts_token(w.jwts, &w.orders, &w.audiences[0]), first));
    fail_for(&w, 30 * MINUTE_MS, 429, "");
    CHECK(has_problem("has expired") && str_eq(text_of(&w, VAULT), first));
    CHECK_INT(jwts_token(w.jwts, &w.orders, &w.audiences[0]).n, 0);
    identity_send_keys(&w, jwt_world()->jwks); /* a server is back */
    identity_pass(&w, 1000);
    identity_grant(&w);
    CHECK(!has_problem("jwt."));
    check_still_mounted(mount);
    identity_close(&w);
}

/* Returns the token that is there when the agent has started, before its loop runs. */
static struct str reboot(struct identity_world *w, int64_t down_ms)
{
    struct err err;

    identity_stop(w);
    CHECK_INT(file_remove_tree(identity_path(w, JWTS_FOLDER), &err), 0);
    identity_pass(w, down_ms);
    w->jwts = jwts_new(&w->state);
    return text_of(w, VAULT);
}

TEST(a_boot_brings_back_a_token_unless_it_has_expired_or_was_refused)
{
    struct identity_world w;
    struct str first;
    struct stat st;

    open_with_tokens(&w);
    first = text_of(&w, VAULT);
    CHECK_INT(stat(identity_path(&w, "jwts-01ARZ3NDEKTSV4RRFFQ69G5FAV.json"), &st), 0);
    CHECK_INT(st.st_mode & 077, 0);
    CHECK(str_eq(reboot(&w, 59 * MINUTE_MS), first));
    check_access(&w, VAULT, geteuid(), 4);
    CHECK_INT(reboot(&w, MINUTE_MS).n, 0);
    identity_pass(&w, 0);
    identity_grant(&w);
    identity_pass(&w, 11 * MINUTE_MS);
    identity_answer(&w, 403, "");
    CHECK_INT(reboot(&w, 0).n, 0);
    identity_pass(&w, 0);
    identity_grant(&w);
    w.state.self.service_count = 0; /* the server refuses the service */
    follow(&w);
    w.state.self.service_count = 1; /* a new agent does not know that */
    CHECK_INT(reboot(&w, 0).n, 0);
    identity_close(&w);
}

TEST(the_keys_of_a_former_membership_are_not_used)
{
    static char other[] = "01BRZ3NDEKTSV4RRFFQ69G5FAV";
    struct identity_world w;

    open_with_tokens(&w);
    identity_send_keys(&w, jwt_world()->jwks);
    CHECK_INT(w.notices, 1);
    identity_stop(&w);
    w.state.member.host_id = other;
    identity_start(&w);
    CHECK_INT(jwts_keys(w.jwts).n, 0);
    identity_close(&w);
}

TEST(a_refusal_deletes_the_token_and_other_failures_do_not)
{
    static const struct {
        const char *body;
        unsigned status;
        bool stays;
    } rows[] = {
        {"{\"jwts\":[{\"problem\":\"no grant\",\"refused\":true}]}", 200, false},
        {"", 403, false},
        {"", 401, false},
        {"{\"jwts\":[{\"problem\":\"cannot sign\"}]}", 200, true},
        {"{\"jwts\":[{\"token\":\"a.b.c\"}]}", 200, true},
        {"{\"jwts\":[]}", 200, true},
        {"{", 200, true},
        {"", 404, true},
        {"", 409, true},
        {"", 503, true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct identity_world w;
        struct str first;

        open_with_tokens(&w);
        first = text_of(&w, VAULT);
        identity_pass(&w, 11 * MINUTE_MS);
        identity_answer(&w, rows[i].status, rows[i].body);
        CHECK(!w.done && exists(&w, FOLDER));
        CHECK(str_eq(text_of(&w, VAULT), rows[i].stays ? first : STR("")));
        CHECK_INT(jwts_token(w.jwts, &w.orders, &w.audiences[0]).n > 0, rows[i].stays);
        identity_close(&w);
    }
}

TEST(a_server_that_signs_nothing_leaves_no_file_and_a_problem_with_the_setting)
{
    struct identity_world w;

    open_with_tokens(&w);
    fail_for(&w, 61 * MINUTE_MS, 409, "{\"detail\":\"set service_jwt_issuer\"}");
    CHECK(!exists(&w, VAULT) && has_problem("service_jwt_issuer"));
    identity_close(&w);
}

TEST(what_is_no_longer_wanted_is_deleted)
{
    struct identity_world w;
    FILE *mount;

    open_with_tokens(&w);
    mount = hold(&w, FOLDER);
    w.orders.jwts.count = 1;
    follow(&w);
    CHECK(exists(&w, VAULT) && !exists(&w, AWS));
    w.state.self.service_count = 0; /* the server refuses the service */
    follow(&w);
    CHECK(!exists(&w, VAULT));
    w.state.self.service_count = 1;
    follow(&w);
    identity_grant(&w);
    w.orders.calls =
        (struct caller_key){.has_user = true, .user = CALLER_KEY_NOBODY, .is_user_unknown = true};
    follow(&w);
    CHECK(exists(&w, VAULT)); /* the user directory does not answer */
    w.orders.calls.is_user_unknown = false;
    follow(&w);
    CHECK(!exists(&w, VAULT) && !w.done);
    w.orders.calls.user = geteuid();
    follow(&w);
    identity_grant(&w);
    w.orders.jwts.count = 0;
    follow(&w);
    CHECK(!exists(&w, VAULT));
    w.state.self.service_count = w.state.local.service_count = 0;
    follow(&w);
    check_still_mounted(mount);
    identity_close(&w);
}

TEST(a_token_of_another_audience_or_account_is_not_kept)
{
    struct identity_world w;

    open_with_tokens(&w);
    w.audiences[0].value = STR("another");
    CHECK_INT(jwts_token(w.jwts, &w.orders, &w.audiences[0]).n, 0);
    follow(&w);
    CHECK(!exists(&w, VAULT) && exists(&w, AWS));
    w.orders.account = STR("payments");
    w.orders.identity = STR("spiffe://cluster.local/ns/default/sa/payments");
    follow(&w);
    identity_grant(&w); /* this answers the request from before the change */
    CHECK(!exists(&w, VAULT) && !exists(&w, AWS));
    identity_grant(&w);
    CHECK(exists(&w, VAULT) && exists(&w, AWS));
    identity_close(&w);
}

TEST(a_token_is_renewed_at_once_only_if_its_key_is_gone)
{
    struct identity_world w;

    open_with_tokens(&w);
    identity_send_keys(&w, jwt_world()->jwks);
    identity_pass(&w, 2000);
    CHECK(!w.done);
    identity_send_keys(&w, STR("{\"keys\":[{\"kid\":\"another\"}]}"));
    identity_pass(&w, 1000);
    identity_grant(&w);
    identity_pass(&w, MINUTE_MS);
    CHECK_INT(w.requests, 2);
    identity_close(&w);
}

TEST(a_token_is_renewed_at_once_only_if_the_issuer_has_changed)
{
    struct identity_world w;

    open_with_tokens(&w);
    for (int is_other = 0; is_other <= 1; is_other++) {
        identity_send_keys(&w, arena_printf(&w.arena, "{\"issuer\":\"https://id.example.com%s\",%s",
                                            is_other ? "/prod" : "", jwt_world()->jwks.p + 1));
        identity_pass(&w, 2000);
        CHECK_INT(w.done != NULL, is_other);
    }
    identity_close(&w);
}

TEST(a_deleted_file_comes_back)
{
    struct identity_world w;

    open_with_tokens(&w);
    CHECK_INT(unlink(identity_path(&w, VAULT)), 0);
    identity_pass(&w, 5000);
    CHECK(exists(&w, VAULT));
    identity_close(&w);
}

TEST(nothing_is_written_through_a_link)
{
    struct identity_world w;
    struct err err;

    identity_open(&w);
    CHECK_INT(file_mkdirs(identity_path(&w, "public"), 0755, &err), 0);
    CHECK_INT(rmdir(identity_path(&w, FOLDER)), 0);
    CHECK_INT(symlink(identity_path(&w, "public"), identity_path(&w, FOLDER)), 0);
    identity_grant(&w);
    CHECK(!exists(&w, "public/vault.jwt") && has_problem("cannot be written"));
    CHECK_INT(unlink(identity_path(&w, FOLDER)), 0);
    identity_pass(&w, 5000);
    CHECK(exists(&w, VAULT) && !has_problem("jwt."));
    identity_close(&w);
}

TEST(the_folder_of_direct_grpc_outlasts_a_restart_and_a_refusal)
{
    struct identity_world w;
    struct pki_world pki;
    struct grpc_files *files;
    struct creds *creds;
    FILE *mount;

    test_needs("user_ids");
    identity_open(&w);
    w.orders.connects = true;
    w.orders.calls.user = 52001;
    pki_world_init(&pki, "cluster.local");
    creds = pki_world_creds(&pki, ORDERS_URI, pki.now_ms);
    files = grpc_files_new(identity_path(&w, "grpc"));
    CHECK(grpc_files_write(files, &w.orders, creds));
    mount = hold(&w, "grpc/default.orders");
    grpc_files_free(files);
    files = grpc_files_new(identity_path(&w, "grpc"));
    grpc_files_prune(files, &w.state.self);
    CHECK(exists(&w, "grpc/default.orders/key.pem"));
    CHECK(grpc_files_write(files, &w.orders, creds));
    w.state.self.service_count = 0;
    grpc_files_prune(files, &w.state.self);
    CHECK(!exists(&w, "grpc/default.orders/key.pem"));
    w.state.self.service_count = 1;
    CHECK(grpc_files_write(files, &w.orders, creds));
    check_access(&w, "grpc/default.orders/key.pem", 52001, 4);
    check_still_mounted(mount);
    grpc_files_free(files);
    creds_unref(creds);
    pki_world_done(&pki);
    identity_close(&w);
}
