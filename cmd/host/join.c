/* `weft join TOKEN`: makes this host a member. The host trusts nothing but the pin in the token:
 * TLS first, the chain must end in the pinned root, only then token and request are sent. The key
 * is made here and never leaves. */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "cmd/agent/certs/recovery.h"
#include "cmd/agent/config/settings.h"
#include "cmd/agent/link/stamp.h"
#include "cmd/agent/state/clock.h"
#include "cmd/cli/command.h"
#include "cmd/cli/output.h"
#include "cmd/cli/server_choice.h"
#include "cmd/cli/token_file.h"
#include "cmd/cli/unit.h"
#include "cmd/host/join.h"
#include "cmd/host/services/join_services.h"
#include "cmd/host/own_address.h"
#include "cmd/host/doctor/preview.h"
#include "cmd/host/doctor/readable.h"
#include "cmd/host/services/settled.h"
#include "mesh/base/backoff.h"
#include "mesh/base/clock.h"
#include "mesh/base/duration.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/format/encoding.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/local_address.h"
#include "mesh/os/owner.h"
#include "mesh/os/spawn.h"
#include "mesh/os/state_owner.h"
#include "pki/cert.h"
#include "pki/creds.h"
#include "pki/key.h"
#include "pki/token.h"
#include "proxy/rpc/fetch.h"
#include "proxy/wire/tls.h"

#define DEFAULT_CONFIG "/etc/weft"
#define DEFAULT_STATE  "/var/lib/weft"
#define TOKEN_BYTES    4096
#define CREDENTIAL     "weft.join-token" /* of systemd: LoadCredential=, SetCredential= */
#define POLL_S         3 /* between two looks for an approval; less at first */
#define SERVER_WAIT_MS 30000      /* for a server that is away, without --wait */
#define PIN_FILE       "join.pin" /* the pin of the token with which the host joined */
#define DRAIN_UNIT_MS 30000
#define UNIT           "weft-agent"

struct join {
    const struct args *args;
    const char *provider; /* NULL: `token` is a join token, and not the address of the mesh */
    join_token_fn *read_id_token;
    struct buf id_token;
    const char *state_dir, *name, *address;
    int64_t wait_until_ms; /* for an approval; INT64_MAX: as long as the server keeps the request */
    int64_t server_until_ms; /* for a server that is away */
    bool timed_out;
    bool is_untrusted; /* a server answered, but with a certificate that waiting does not mend */
    bool was_member;   /* and nothing of the membership was changed */
    bool has_moved;    /* apart from the addresses of the servers */
    struct agent_member before; /* empty at the first join */
    struct join_services services;
    struct owner owner;
    struct token token;
    struct key *key;
    struct arena arena;
};

/* ---- the token ---- */

/* What the unit was given; "" if there is nothing. */
static const char *credential_path(struct arena *a)
{
    const char *dir = getenv("CREDENTIALS_DIRECTORY"), *path = dir ? arena_printf(a, "%s/" CREDENTIAL, dir).p : "";

    return *path && file_exists(path) ? path : "";
}

/* From the argument, a file, standard input ("-"), $WEFT_JOIN_TOKEN or a credential of systemd. */
static int read_token(const struct args *a, struct join *j, struct err *err)
{
    const char *file = args_text(a, "token-file", NULL), *variable = getenv("WEFT_JOIN_TOKEN"),
               *credential = credential_path(&j->arena);
    struct secret text;
    int rc = -1;

    if (!file && !variable && *credential)
        file = credential;

    secret_init(&text, TOKEN_BYTES);
    if (a->rest_count)
        buf_adds(&text.buf, a->rest[0]);
    else if (file && file_read_input(file, &text.buf, err))
        goto out;
    else if (!file && variable)
        buf_adds(&text.buf, variable);
    if (text.buf.n == 0 && j->provider) {
        (void)err_set(err, ERR_INVALID, "no address of the mesh; the server prints it with: weft address");
        goto out;
    }
    if (text.buf.n == 0) {
        (void)err_set(err, ERR_INVALID,
                      "no token: weft join TOKEN, or --token-file FILE, or $WEFT_JOIN_TOKEN, or the credential " CREDENTIAL ". "
                      "The server makes one with: weft token create");
        goto out;
    }
    token_file_clean(&text.buf);
    rc = (j->provider ? token_parse_address : token_parse)(secret_str(&text), &j->token, err);
out:
    secret_done(&text);
    return rc;
}

/* ---- the request ---- */

typedef int request_fn(const struct join *j, const char *endpoint, struct buf *out, struct err *err);

static int write_recovery(const struct join *j, const char *endpoint, struct buf *out, struct err *err)
{
    (void)endpoint;
    return recovery_write_request(str_from(j->before.host_id), j->key, out, err);
}

static int write_request(const struct join *j, const char *endpoint, struct buf *out, struct err *err)
{
    struct json_writer w = json_writer(out);
    struct secret secret;
    struct buf csr;
    struct arena a;
    int rc;

    arena_init(&a);
    buf_init(&csr, TOKEN_BYTES);
    secret_init(&secret, TOKEN_BYTES);
    rc = key_csr(j->key, &csr, err);
    if (rc == 0) {
        token_format_secret(j->token.secret, &secret.buf);
        json_object(&w, NULL);
        if (j->provider) {
            json_cstr(&w, "provider", j->provider);
            json_str(&w, "idToken", buf_str(&j->id_token));
            json_str(&w, "meshAddress", token_address(&j->token, &a));
        } else {
            json_cstr(&w, "token", j->token.id);
            json_str(&w, "secret", secret_str(&secret));
        }
        json_flag(&w, "nameIsDefault", !args_has(j->args, "name"));
        json_cstr(&w, "name", j->name);
        json_str_if(&w, "address", str_from(j->address));
        if (!*j->address)
            own_address_write(endpoint, &w);
        json_cstr(&w, "version", WEFT_VERSION);
        json_int(&w, "time", clock_wall_ms());
        json_str(&w, "csr", buf_str(&csr));
        json_end(&w);
    }
    secret_done(&secret);
    arena_done(&a);
    buf_done(&csr);
    return rc;
}

/* A certificate may be refused only because it is another time here. */
static void blame_clock(const struct fetch_server *server, struct err *err)
{
    struct buf difference;

    err->code = ERR_IO; /* there is no server that we can use */
    buf_init(&difference, sizeof(err->text));
    clock_compare_wait(server, &difference);
    if (difference.n > 0)
        (void)err_set(err, ERR_IO, "%.*s", STR_ARG(buf_str(&difference)));
    buf_done(&difference);
}

static int call(struct join *j, const char *endpoint, const char *path, struct str body, unsigned *status,
                struct buf *answer, struct err *err)
{
    struct tls_options o = {.peer = TLS_PEER_PINNED, .min_version = 12, .max_version = 13};
    struct creds *none = creds_new(STR_NONE, STR_NONE, STR_NONE, err);
    struct tls_context *tls = NULL;
    struct fetch_request r = {.server = {.name = endpoint},
                              .method = body.n > 0 ? STR("POST") : STR("GET"),
                              .path = str_from(path),
                              .host = STR("weft-server"),
                              .body = body,
                              .content_type = STR("application/json"),
                              .answer_max = LIMIT_API_BODY_BYTES,
                              .timeout_ms = 20000};
    int rc = -1;

    memcpy(o.pin, j->token.pin, sizeof(o.pin));
    if (none)
        tls = tls_client_context(none, &o, err);
    if (tls) {
        r.tls = tls;
        rc = fetch_wait(&r, status, answer, err);
        if (rc && err->code == ERR_DENIED) {
            j->is_untrusted = true;
            blame_clock(&r.server, err);
        }
    }
    tls_context_unref(tls);
    creds_unref(none);
    return rc ? err_wrap(err, "server %s", endpoint) : 0;
}

int join_refused(unsigned status, struct str answer, struct arena *a, struct err *err)
{
    struct node *root;
    struct err ignored;
    struct str detail = STR_NONE, cause = STR_NONE;
    enum err_code code = status == 409 ? ERR_CONFLICT : ERR_INVALID;

    if (status == 401 || status == 403)
        code = ERR_DENIED;
    if (json_read(answer, a, &root, &ignored) == 0) {
        detail = node_text(root, "detail");
        cause = node_text(root, "code");
    }
    (void)err_set(err, code, "the server refused (%u): %.*s", status,
                  STR_ARG(detail.n ? detail : answer));
    return err_because(err, err_cause_named(cause.p, cause.n));
}

/* ---- what is kept ---- */

static int write_file(const struct join *j, const char *name, struct str text, struct err *err)
{
    char path[4096];

    (void)snprintf(path, sizeof(path), "%s/%s", j->state_dir, name);
    return file_write(path, text, 0644, err);
}

static struct str pin_text(struct join *j)
{
    return arena_hex(&j->arena, j->token.pin, sizeof(j->token.pin));
}

static bool trusts_root(struct join *j, const uint8_t pin[HASH_BYTES])
{
    struct cert_chain *roots = NULL, *pinned = NULL;
    struct err ignored;
    struct buf text;
    bool trusts;

    buf_init(&text, CERT_TEXT_MAX);
    if (file_read(arena_printf(&j->arena, "%s/roots.pem", j->state_dir).p, &text, &ignored) == 0)
        roots = cert_parse(buf_str(&text), &ignored);
    if (roots)
        pinned = cert_find_pin(roots, pin, &ignored);
    trusts = pinned != NULL;
    cert_free(pinned);
    cert_free(roots);
    buf_done(&text);
    return trusts;
}

static bool trusts_any_root(struct join *j, const struct cert_chain *roots)
{
    struct cert_info info;
    struct err ignored;

    for (size_t i = 0; roots && i < cert_count(roots); i++) {
        if (cert_describe(roots, i, &info, &ignored) == 0 && trusts_root(j, info.pin))
            return true;
    }
    return false;
}

/* The token names a root that the host trusts, or the one by which it joined before a rotation. */
static bool is_same_mesh(struct join *j)
{
    struct err ignored;
    struct buf text;
    bool is;

    buf_init(&text, CERT_TEXT_MAX);
    is = trusts_root(j, j->token.pin) ||
         (file_read(arena_printf(&j->arena, "%s/" PIN_FILE, j->state_dir).p, &text, &ignored) == 0 &&
          str_eq(buf_str(&text), pin_text(j)));
    buf_done(&text);
    return is;
}

/* The stamp is how a server learns that it has older rules than this host, so it outlasts a join.
 * Another mesh must not take it for a loss, even one under the same root. */
static void carry_over_stamp(struct join *j, const struct node *answer)
{
    const char *trust_domain = j->before.trust_domain;
    struct err ignored;
    struct cert_chain *roots = cert_parse(node_text(answer, "roots"), &ignored);
    const bool stays =
        (is_same_mesh(j) || trusts_any_root(j, roots)) &&
        (!trust_domain || str_eq(node_text(answer, "trustDomain"), str_from(trust_domain)));

    cert_free(roots);
    stamp_reset(j->state_dir, stays ? STR_NONE : node_text(answer, "hostId"));
}

/* `servers`: where they are, separated by commas. */
static int keep(struct join *j, const struct node *root, struct str servers, struct err *err)
{
    struct agent_member m = {.host_id = str_dup(node_text(root, "hostId")),
                             .name = str_dup(node_text(root, "name")),
                             .ns = str_dup(agent_member_namespace(root)),
                             .address = str_dup(node_text(root, "address")),
                             .trust_domain = str_dup(node_text(root, "trustDomain")),
                             .domain = str_dup(node_text(root, "domain")),
                             .root_namespace = str_dup(node_text(root, "rootNamespace")),
                             .common_services = str_dup(node_text(root, "commonServices"))};
    struct str one;
    char path[4096];
    int rc = -1;

    (void)snprintf(path, sizeof(path), "%s/ejected.json", j->state_dir);
    (void)unlink(path); /* of another mesh, perhaps; the server tells of all again */
    carry_over_stamp(j, root);
    (void)unlink(arena_printf(&j->arena, "%s/" PIN_FILE, j->state_dir).p);
    while (m.server_count < AGENT_SERVERS_MAX && str_next(&servers, ',', &one))
        m.servers[m.server_count++] = str_dup(str_trim(one));
    if (!*m.host_id || m.server_count == 0 || node_text(root, "certificate").n == 0)
        (void)err_set(err, ERR_INVALID,
                      "the server's answer is not complete; is it a weft server of this version?");
    else if (write_file(j, "host.crt", node_text(root, "certificate"), err) == 0 &&
             write_file(j, "roots.pem", node_text(root, "roots"), err) == 0)
        rc = agent_member_write(j->state_dir, &m, err); /* last: its presence means joined */
    if (rc == 0)
        printf("  identity   spiffe://%s/weft/host/%s (name %s)\n", m.trust_domain, m.host_id,
               m.name);
    agent_member_done(&m);
    return rc;
}

static void print_clock(const struct node *root)
{
    int64_t theirs, off;

    if (!str_int(node_text(root, "serverTime"), 0, INT64_MAX / 2, &theirs))
        return;
    off = theirs - clock_wall_ms();
    printf("  clock      %.1f s off%s\n", (double)off / 1000,
           off > 30000 || off < -30000 ? "  WARNING: set the clock" : "");
}

/* Delete the other keys and certificates of an earlier membership, which the mesh may refuse. */
static void delete_identities(const struct join *j)
{
    static const char *const suffixes[] = {".key", ".crt", NULL};
    char path[4096], **names;
    struct err ignored;
    size_t count;

    if (file_list(j->state_dir, suffixes, &names, &count, &ignored))
        return;
    for (size_t i = 0; i < count; i++) {
        struct str name = str_from(names[i]);

        (void)snprintf(path, sizeof(path), "%s/%s", j->state_dir, names[i]);
        if (str_starts(name, STR("svid-")) || str_starts(name, STR("callers.")))
            (void)unlink(path);
    }
    file_list_free(names, count);
}

/* Joining again with the same key gives the same host back, so a lost answer or an impatient hand
 * costs nothing. */
static int load_or_make_key(struct join *j, struct err *err)
{
    char path[4096];

    if (file_mkdirs(j->state_dir, 0700, err))
        return -1;
    (void)snprintf(path, sizeof(path), "%s/host.key", j->state_dir);
    if (!file_is_absent(path)) {
        j->key = key_load(path, err);
    } else {
        delete_identities(j);
        j->key = key_new();
        if (key_save(j->key, path, err))
            return -1;
    }
    if (j->key)
        printf("  key        %s\n", path);
    return j->key ? 0 : -1;
}

/* ---- a server that lets nobody in without an operator ---- */

/* Asks again and again, by the key alone. The answer is that of a join, with another status if it was refused. */
static int wait_for_approval(struct join *j, const char *endpoint, unsigned *status, struct buf *answer, struct err *err)
{
    struct node *root;
    struct buf body;
    int rc;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    rc = json_read(arena_str(&j->arena, buf_str(answer)), &j->arena, &root, err) ||
         recovery_write_request(node_text(root, "hostId"), j->key, &body, err) ? -1 : 0;
    if (rc == 0) {
        printf("  waiting    for an approval. On the server: weft host approve %.*s\n", STR_ARG(node_text(root, "name")));
        (void)fflush(stdout); /* somebody may read it from a pipe, and has to act */
    }
    for (unsigned i = 1; rc == 0 && (*status == 202 || *status == 429); i++) {
        struct err lost;

        if (clock_wall_ms() >= j->wait_until_ms) {
            j->timed_out = true;
            rc = err_set(err, ERR_IO, "nobody has approved this host yet; the same command goes on waiting");
            break;
        }
        (void)sleep(MIN(i, POLL_S));
        buf_clear(answer);
        if (call(j, endpoint, "/v1/agent/recover", buf_str(&body), status, answer, &lost))
            *status = 202; /* it is away for a moment */
    }
    if (rc == 0 && *status == 403)
        rc = err_set(err, ERR_DENIED, "this host was not approved: its request was refused, or is too old; ask for a new token");
    buf_done(&body);
    return rc;
}

static struct str token_servers(struct join *j)
{
    struct buf b;
    struct str all;

    buf_init(&b, TOKEN_MAX + 1);
    for (size_t i = 0; i < j->token.endpoint_count; i++)
        buf_printf(&b, "%s%s", i ? "," : "", j->token.endpoints[i]);
    all = arena_str(&j->arena, buf_str(&b));
    buf_done(&b);
    return all;
}

/* The index of a server that is ready, so that one without power costs no timeout; else 0. */
static size_t choose_endpoint(const struct join *j)
{
    struct context mesh = {.token = j->token, .roots.count = 1};
    struct server_choice choice = {0};
    struct err ignored; /* the request itself finds the same */
    size_t at = j->token.endpoint_count - 1;

    memcpy(mesh.roots.pins[0], j->token.pin, HASH_BYTES);
    if (server_choose(&mesh, &choice, &ignored))
        at = 0;
    while (at > 0 && strcmp(j->token.endpoints[at], choice.endpoint) != 0)
        at--;
    key_wipe(&mesh.token, sizeof(mesh.token));
    return at;
}

/* Try each server of the token. Return the one that answered, or NULL. A join may be repeated, so the
 * next server is also tried after one that reaches no writer. */
static const char *call_any(struct join *j, const char *path, request_fn *write_body,
                            unsigned *status, struct buf *answer, struct err *err)
{
    size_t count = j->token.endpoint_count, first = choose_endpoint(j);
    const char *answered = NULL;
    struct secret body;

    secret_init(&body, LIMIT_API_BODY_BYTES);
    for (size_t i = 0; !answered && i < count; i++) {
        const char *endpoint = j->token.endpoints[(first + i) % count];

        buf_clear(answer);
        buf_clear(&body.buf);
        if ((!write_body || write_body(j, endpoint, &body.buf, err) == 0) &&
            call(j, endpoint, path, secret_str(&body), status, answer, err) == 0 &&
            (i + 1 == count || (*status != 503 && *status != 504)))
            answered = endpoint;
    }
    secret_done(&body);
    return answered;
}

/* A rule, a new token or room in the group may still come, which only --wait waits for. */
static bool may_pass(const struct join *j, unsigned status)
{
    if (status == 401 || status == 403 || status == 404 || status == 413)
        return args_has(j->args, "wait") && clock_wall_ms() < j->server_until_ms;
    return status == 429 || status == 503 || status == 504;
}

/* The provider's token is got only after a server has matched the pin, and as the user who runs the
 * command. Returns NULL if another attempt may succeed. */
static const char *call_with_id_token(struct join *j, unsigned *status, struct buf *answer,
                                      struct err *err)
{
    const char *server = call_any(j, "/healthz", NULL, status, answer, err);
    int rc;

    if (!server || owner_return(&j->owner, err))
        return NULL;
    rc = j->read_id_token(j->args, &j->id_token, err);
    if (owner_become(&j->owner, err) || (rc && err->code != ERR_IO)) {
        j->server_until_ms = 0;
        return NULL;
    }
    server = rc ? NULL : call_any(j, "/v1/join", write_request, status, answer, err);
    if (!server || !may_pass(j, *status))
        return server;
    (void)join_refused(*status, buf_str(answer), &j->arena, err);
    err->code = ERR_IO;
    return NULL;
}

/* Send the request until a server answers. It is written anew each time, for it has the time. */
static const char *send_request(struct join *j, unsigned *status, struct buf *answer,
                                struct err *err)
{
    struct backoff retry = {.first_ms = 500, .max_ms = POLL_S * 1000};
    const char *server = NULL;

    for (;;) {
        int64_t ms, pause_ms;

        server = j->provider ? call_with_id_token(j, status, answer, err)
                             : call_any(j, "/v1/join", write_request, status, answer, err);
        ms = j->server_until_ms - clock_wall_ms();
        if (server || j->is_untrusted || ms <= 0)
            break;
        if (retry.failures == 0) {
            printf("  waiting    up to %lld s (--wait)%s %s\n", (long long)(ms + 999) / 1000,
                   j->provider ? ":" : " for the", err->text);
            (void)fflush(stdout);
        }
        pause_ms = backoff_next_ms(&retry);
        ms = MIN(ms, pause_ms);
        (void)nanosleep(&(struct timespec){ms / 1000, ms % 1000 * 1000000}, NULL);
    }
    return server;
}

static int join(struct join *j, struct err *err)
{
    const char *server;
    struct buf answer;
    struct node *root;
    unsigned status = 0;
    int rc = -1;

    buf_init(&answer, LIMIT_API_BODY_BYTES);
    server = send_request(j, &status, &answer, err);
    if (!server)
        goto out;
    printf("  server     %s   pin matches\n", server);
    if (status == 202 && wait_for_approval(j, server, &status, &answer, err))
        goto out;
    if (status != 200) {
        (void)join_refused(status, buf_str(&answer), &j->arena, err);
        if (err->cause == CAUSE_BAD_HOST_NAME)
            (void)err_wrap(err, "choose another name with --name");
        goto out;
    }
    if (json_read(arena_str(&j->arena, buf_str(&answer)), &j->arena, &root, err))
        goto out;
    print_clock(root);
    if (keep(j, root, token_servers(j), err) == 0)
        rc = write_file(j, PIN_FILE, pin_text(j), err);
    if (rc == 0 && j->provider && !trusts_root(j, j->token.pin))
        printf("  warning    this address names a former root, and ends with the next rotation: "
               "replace it by that of weft address on the server\n");
out:
    buf_done(&answer);
    return rc;
}

static int open_state(const struct args *a, struct owner *owner, struct err *err)
{
    const char *dir = args_path(a, "state-dir", "WEFT_STATE_DIR", DEFAULT_STATE);

    return state_owner_open_agent(args_text(a, "user", NULL), dir,
                      args_path_is_default(a, "state-dir", "WEFT_STATE_DIR"), owner, err) ||
                   owner_become(owner, err)
               ? -1
               : 0;
}

int join_open_state(const struct args *a, struct err *err)
{
    struct owner owner;

    return open_state(a, &owner, err);
}

/* ---- a join that is repeated ---- */

static bool is_repeated(const struct args *a, const struct join *j, struct arena *arena)
{
    return !args_has(a, "again") &&
           file_exists(arena_printf(arena, "%s/agent.json", j->state_dir).p);
}

static int refuse_member(const struct join *j, const char *how, struct err *err)
{
    return err_set(err, ERR_CONFLICT,
                   "this host is a member already (%s/agent.json), %s; to join anew, add --again",
                   j->state_dir, how);
}

/* After the restore of a backup from before a rotation, the server has only a root that the host
 * has given up. `answer` is that of a recovery. */
static bool has_left_roots(struct join *j, struct str answer)
{
    struct cert_chain *roots = NULL;
    struct err ignored;
    struct node *root;
    bool has_left;

    if (!trusts_root(j, j->token.pin) &&
        json_read(arena_str(&j->arena, answer), &j->arena, &root, &ignored) == 0)
        roots = cert_parse(node_text(root, "roots"), &ignored);
    has_left = roots && !trusts_any_root(j, roots);
    cert_free(roots);
    return has_left;
}

static int check_repeated(const struct args *a, struct join *j, struct err *err)
{
    if (!j->before.host_id)
        return refuse_member(j, "but that file cannot be read", err);
    if (!is_same_mesh(j))
        return refuse_member(j, "of another mesh than the token's", err);
    if (args_has(a, "name") && strcmp(j->name, j->before.name) != 0)
        return refuse_member(j, arena_printf(&j->arena, "named %s", j->before.name).p, err);
    if (*j->address && strcmp(j->address, j->before.address) != 0)
        return refuse_member(j, arena_printf(&j->arena, "at %s", j->before.address).p, err);
    return 0;
}

/* The server has moved, as after a restore on another machine, if it answers at an address that the
 * host does not have. */
static int follow_server(struct join *j, const char *endpoint, struct err *err)
{
    struct agent_member m;
    int rc;

    for (size_t i = 0; i < j->before.server_count; i++) {
        if (strcmp(j->before.servers[i], endpoint) == 0)
            return 0;
    }
    if (agent_member_read(j->state_dir, &m, err))
        return -1;
    while (m.server_count > 0)
        mem_free(m.servers[--m.server_count]);
    for (size_t i = 0; i < MIN(j->token.endpoint_count, AGENT_SERVERS_MAX); i++)
        m.servers[m.server_count++] = str_dup(str_from(j->token.endpoints[i]));
    rc = agent_member_write(j->state_dir, &m, err);
    if (rc == 0)
        printf("  server     %s   replaces %s\n", endpoint, j->before.servers[0]);
    j->has_moved = rc == 0;
    agent_member_done(&m);
    return rc;
}

/* Ask the server by the key alone. The token is spent only if the server no longer knows it. */
static int join_if_unknown(struct join *j, struct err *err)
{
    const char *server;
    struct buf answer;
    unsigned status = 0;
    struct err away;
    bool is_stranded;

    buf_init(&answer, LIMIT_API_BODY_BYTES);
    server = call_any(j, "/v1/agent/recover", write_recovery, &status, &answer, &away);
    if (!server)
        printf("  warning    the membership is not confirmed: %s\n", away.text);
    else if (status != 200 && status != 202 && status != 403)
        printf("  warning    the membership is not confirmed: the server answered %u\n", status);
    is_stranded = server && status == 200 && has_left_roots(j, buf_str(&answer));
    buf_done(&answer);
    if (is_stranded)
        return refuse_member(j, "but it no longer trusts the root of this server", err);
    if (server && status == 200 && follow_server(j, server, err))
        return -1;
    j->was_member = status != 202 && status != 403;
    return j->was_member ? 0 : join(j, err);
}

static int join_by_token(const struct args *a, struct join *j, struct err *err)
{
    if (read_token(a, j, err) || open_state(a, &j->owner, err))
        return -1;
    if (!is_repeated(a, j, &j->arena))
        return load_or_make_key(j, err) ? -1 : join(j, err);
    return check_repeated(a, j, err) || load_or_make_key(j, err) ? -1 : join_if_unknown(j, err);
}

/* ---- without a connection ---- */

/* Key, certificate and roots fit each other, or nothing is kept. */
static int keep_bundle(struct join *j, const struct node *root, struct err *err)
{
    struct str pem = node_text(root, "key");
    struct creds *creds;
    char path[4096];

    if (pem.n == 0 || node_text(root, "servers").n == 0)
        return err_set(err, ERR_INVALID, "this is not a bundle; the server makes one with: weft host bundle");
    j->key = key_parse(pem, err);
    creds = j->key ? creds_new(node_text(root, "certificate"), pem, node_text(root, "roots"), err) : NULL;
    if (!creds)
        return err_wrap(err, "the bundle");
    creds_unref(creds);
    (void)snprintf(path, sizeof(path), "%s/host.key", j->state_dir);
    if (file_mkdirs(j->state_dir, 0700, err) || key_save(j->key, path, err))
        return -1;
    delete_identities(j);
    printf("  key        %s\n", path);
    return keep(j, root, node_text(root, "servers"), err);
}

static int join_by_bundle(const struct args *a, struct join *j, struct err *err)
{
    struct node *root;
    struct secret text;
    int rc;

    secret_init(&text, LIMIT_API_BODY_BYTES);
    rc = file_read_input(args_text(a, "bundle", ""), &text.buf, err); /* before the state folder's owner is who reads */
    encoding_convert(&text.buf);
    if (rc || json_read(secret_str(&text), &j->arena, &root, err) || open_state(a, &j->owner, err))
        rc = -1;
    else if (!is_repeated(a, j, &j->arena))
        rc = keep_bundle(j, root, err);
    else if (j->before.host_id && str_eq(node_text(root, "hostId"), str_from(j->before.host_id)))
        j->was_member = true;
    else
        rc = refuse_member(j, "but not by this bundle", err);
    secret_done(&text);
    return rc;
}

static int read_wait(const struct args *a, struct join *j, struct err *err)
{
    const char *text = args_text(a, "wait", NULL);
    int64_t ns;

    j->wait_until_ms = INT64_MAX;
    j->server_until_ms = clock_wall_ms() + SERVER_WAIT_MS;
    if (!text)
        return 0;
    if (!duration_parse(str_from(text), &ns))
        return err_set(err, ERR_INVALID, "--wait %s is not a duration like 30m", text);
    j->wait_until_ms = j->server_until_ms = clock_wall_ms() + ns / 1000000;
    return 0;
}

/* Host names are compared without case (RFC 4343), and the mesh has them in lower case. */
static const char *read_name(const struct args *a, struct arena *arena)
{
    char host[256] = "", *name;
    const char *given;

    if (gethostname(host, sizeof(host) - 1))
        (void)snprintf(host, sizeof(host), "host");
    given = args_text(a, "name", host);
    name = ARENA_ARRAY(arena, strlen(given) + 1, char);
    for (size_t i = 0; i <= strlen(given); i++)
        name[i] = (char)tolower((unsigned char)given[i]);
    return name;
}

static bool uses_services(const struct args *a)
{
    return args_has(a, "service") || args_has(a, "gateway") || args_has(a, "start");
}

/* Prints the error if the arguments do not go together. */
static bool has_conflict(const struct args *a)
{
    if (args_has(a, "bundle"))
        args_warn(a, "name address wait", "with --bundle");
    /* They may be of different meshes. */
    if ((a->rest_count > 0) + args_has(a, "bundle") + args_has(a, "token-file") > 1) {
        fprintf(stderr, "weft: give only one of TOKEN, --token-file and --bundle\n");
        return true;
    }
    if (!args_has(a, "gateway") && args_refuse(a, "gateway-name", "without --gateway"))
        return true;
    return !uses_services(a) && args_refuse(a, "config-dir", "without --service");
}

static int read_flags(const struct args *a, struct join *j, struct err *err)
{
    struct addr ip;

    j->name = read_name(a, &j->arena);
    j->address = args_text(a, "address", "");
    if (*j->address && !addr_parse_ip(str_from(j->address), &ip))
        return err_set(err, ERR_INVALID, "--address %s is not an IP address", j->address);
    return read_wait(a, j, err);
}

/* The agent registers an address that the host lacks only if agent.ini names it. */
static void warn_of_address(const struct join *j)
{
    struct addr ip;

    if (addr_parse_ip(str_from(j->address), &ip) && !local_address_exists(&ip))
        printf("  warning    this host does not have the address %s, so the agent uses another; if "
               "NAT leads from there to this host, set address = %s in agent.ini\n",
               j->address, j->address);
}

/* The agent's unit has only queued this start. */
static void await_drain_unit(void)
{
    static const char *const argv[] = {"systemctl", "start", "--job-mode=ignore-dependencies",
                                       "weft-drain.service", NULL};
    struct spawn s = spawn_command(argv);
    struct err ignored;
    int status;

    s.in = s.errors = SPAWN_NULL;
    if (spawn_run(&s, DRAIN_UNIT_MS, NULL, NULL, &status, &ignored) || status != 0)
        fprintf(stderr, "weft: warning: a shutdown will not drain this host: systemctl status "
                        "weft-drain\n");
}

static int start_agent(const struct args *a, const struct join *j, bool has_new_services,
                       struct err *err)
{
    const bool needs_restart = agent_member_is_outdated(j->state_dir, &j->before);
    const char *verb = has_new_services ? "reload-or-restart" : "start";
    int code;

    if (j->was_member && !j->has_moved)
        printf("  unchanged  this host is a member already, as %s%s\n", j->before.name,
               args_has(a, "bundle") || j->provider ? "" : "; to spend the token, add --again");
    if (!args_has(a, "start")) {
        printf("  joined.    Start the agent with: %s\n", command_start_hint(UNIT, "weft agent run"));
        if (needs_restart || (j->before.host_id && has_new_services))
            printf("             If it is running, restart it: systemctl restart " UNIT "\n");
        return 0;
    }
    if (readable_check(DEFAULT_CONFIG, j->state_dir, err) ||
        unit_start(UNIT, needs_restart ? "restart" : verb, err))
        return -1;
    await_drain_unit();
    code = agent_await_settled_at(SOCKET_PATH, err);
    if (code > 0)
        return err_set(err, code == EXIT_REFUSED ? ERR_INVALID : ERR_IO,
                       "this host has joined, but its agent does not serve yet: weft status");
    if (code < 0)
        fprintf(stderr, "weft: warning: %s\n", err->text);
    printf("  joined.    " UNIT " is running, and starts at boot\n");
    return 0;
}

static int print_json(const struct args *a, const struct join *j, struct err *err)
{
    struct agent_member m = {0};
    struct output_object o;
    struct json_writer *w;

    if (agent_member_read(j->state_dir, &m, err))
        return -1;
    w = output_begin(&o);
    json_cstr(w, "name", m.name);
    json_cstr(w, "id", m.host_id);
    json_bool(w, "wasMember", j->was_member);
    json_flag(w, "serversChanged", j->has_moved);
    json_bool(w, "started", args_has(a, "start"));
    output_end(&o);
    agent_member_done(&m);
    return 0;
}

static int write_offers(const struct join *j, const char *endpoint, struct buf *out, struct err *err)
{
    struct agent_member m = {0};
    int rc;

    (void)endpoint;
    rc = agent_member_read(j->state_dir, &m, err) ||
                 recovery_write_request(str_from(m.host_id), j->key, out, err)
             ? -1
             : join_services_ask(&j->services, out, err);
    agent_member_done(&m);
    return rc;
}

/* The agent closes the port of a service that the server refuses, so ask before it starts. */
static int check_services(const struct args *a, struct join *j, struct err *err)
{
    struct buf answer;
    unsigned status = 0;
    struct err away;
    int rc = 0;

    if (j->services.all.service_count == 0 || args_has(a, "bundle"))
        return 0;
    buf_init(&answer, LIMIT_API_BODY_BYTES);
    if (call_any(j, "/v1/agent/recover", write_offers, &status, &answer, &away) && status == 200)
        rc = join_services_judge(buf_str(&answer), uses_services(a), &j->arena, err);
    else
        printf("  warning    no server confirms that this host may offer its services\n");
    buf_done(&answer);
    return rc;
}

static int run(const struct args *a, struct join *j, struct err *err)
{
    struct err fault;
    bool has_fault;

    if (read_flags(a, j, err) || unit_check(a, UNIT, err))
        return -1;
    /* Without those flags, services.d may still be unfinished. */
    has_fault = join_services_plan(a, j->state_dir, &j->arena, &j->services, err) != 0;
    if (has_fault && uses_services(a))
        return -1;
    if (has_fault)
        fault = *err;
    if (args_has(a, "bundle") ? join_by_bundle(a, j, err) : join_by_token(a, j, err))
        return -1;
    if (check_services(a, j, err) || owner_return(&j->owner, err) ||
        join_services_write(&j->services, err))
        return -1;
    if (has_fault)
        printf("  warning    the agent will not start: %s\n", fault.text);
    preview_print_conflicts(args_path(a, "config-dir", "WEFT_CONFIG_DIR", DEFAULT_CONFIG),
                            j->state_dir);
    join_services_warn(&j->services, j->state_dir);
    warn_of_address(j);
    if (!j->was_member || j->services.count > 0)
        join_services_tell_identity(&j->services, args_path(a, "config-dir", "WEFT_CONFIG_DIR", DEFAULT_CONFIG), j->state_dir, &j->arena);
    return start_agent(a, j, j->services.count > 0, err);
}

int join_run(const struct args *a)
{
    return join_by_provider(a, NULL, NULL);
}

int join_by_provider(const struct args *a, const char *provider, join_token_fn *read)
{
    struct join j = {.args = a, .provider = provider, .read_id_token = read};
    struct err err;
    int code = EXIT_DONE;

    if (has_conflict(a))
        return EXIT_USAGE;
    arena_init(&j.arena);
    j.state_dir = arena_printf(&j.arena, "%s/agent",
                               args_path(a, "state-dir", "WEFT_STATE_DIR", DEFAULT_STATE))
                      .p;
    (void)agent_member_read(j.state_dir, &j.before, &err); /* it stays empty at the first join */
    output_divert(a);
    if (run(a, &j, &err) || (output_is_json(a) && print_json(a, &j, &err)))
        code = command_failed(&err);
    agent_member_done(&j.before);
    key_free(j.key);
    key_wipe(j.id_token.p, j.id_token.cap);
    buf_done(&j.id_token);
    key_wipe(&j.token, sizeof(j.token));
    arena_done(&j.arena);
    return j.timed_out ? EXIT_TIMEOUT : code;
}
