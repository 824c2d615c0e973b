#include "cmd/modules/workload/agent/workload_api.h"

#include "cmd/agent/certs/certs.h"
#include "cmd/agent/certs/user_folder.h"
#include "cmd/agent/state/state.h"
#include "cmd/modules/workload/agent/jwts.h"
#include "cmd/modules/workload/agent/workload_methods.h"
#include "mesh/base/hash.h"
#include "mesh/base/list.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/os/account.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/snapshot.h"
#include "pki/jwt.h"
#include "proxy/rpc/grpc_server.h"
#include "proxy/rpc/serve.h"

#define SOCKET_MODE    0666 /* every user of this host */
#define REQUEST_BYTES  (JWT_BYTES_MAX + 1024)
#define BUFFERED_BYTES (16u << 20)
#define RESPONSE_BYTES (4u << 20) /* what gRPC's clients accept by default */
#define RETRY_MS       5000
/* Limit (Hosts): Connections of all users to the Workload API. If exceeded: They wait. */
#define CONNECTIONS_MAX 4096u

struct workload_api {
    struct agent_state *agent;
    const struct certs *certs;
    const struct jwts *jwts;
    struct grpc_server *server; /* NULL until the socket is open */
    struct list_node calls;
    struct task task;
    struct timer timer; /* for the next try to open the socket */
    struct problem *problem;
};

struct call {
    struct list_node link;
    struct grpc_call *grpc;
    const struct workload_method *method;
    bool is_answered;
    uint8_t sent[HASH_BYTES]; /* the digest of the last response */
};

/* ---- the caller ---- */

/* Libraries try again in silence, and end with a bare timeout. */
static void note_refusal(int64_t uid, const struct err *why)
{
    char number[STR_UINT_MAX];
    const struct str id = str_of_uint((uint64_t)uid, number);
    struct account user;
    struct err unknown; /* a directory may hang, so its users have only their number */

    if (account_local_uid((uint32_t)uid, &user, &unknown))
        str_fit(user.name, sizeof(user.name), id);
    problem_raise_on(id, PROBLEM_NOTE, "the Workload API has refused the user %s: %s", user.name,
                     why->text);
}

static const struct local_service *find_service(const struct workload_api *w, int64_t uid,
                                                struct err *err)
{
    const struct self *self = &w->agent->self;

    for (const struct local_service *s = self->services; s < self->services + self->service_count;
         s++) {
        if (s->has_workload_api && user_folder_has_user(s) && s->calls.user == uid)
            return s;
    }
    (void)err_set(err, ERR_DENIED,
                  "user %lld is not the run_as user of a service that has workload_api = true and "
                  "that this host may offer",
                  (long long)uid);
    note_refusal(uid, err);
    return NULL;
}

static struct str find_token(const struct workload_facts *f, const struct label *jwt)
{
    return jwts_token(f->arg, f->service, jwt);
}

static struct workload_facts facts_of(const struct workload_api *w, const struct local_service *s)
{
    const struct agent_state *a = w->agent;

    return (struct workload_facts){.service = s,
                                   .creds = certs_of(w->certs, s->identity),
                                   .trust = a->snapshot ? a->snapshot->tls : NULL,
                                   .trust_domain = str_from(a->member.trust_domain),
                                   .jwks = jwts_keys(w->jwts),
                                   .token = find_token,
                                   .arg = w->jwts,
                                   .now_ms = loop_wall_ms(a->loop)};
}

/* ---- calls ---- */

static size_t count_streams(const struct workload_api *w, int64_t uid)
{
    size_t count = 0;

    for (struct list_node *l = w->calls.next; l != &w->calls; l = l->next) {
        const struct call *c = CONTAINER(l, struct call, link);

        count += c->method->is_stream && c->grpc->uid == uid;
    }
    return count;
}

/* Libraries try again in silence, so this is also a problem. */
static int refuse_stream(int64_t uid, struct err *err)
{
    (void)err_set(err, ERR_LIMIT, "user %lld has %u streams open already", (long long)uid,
                  WORKLOAD_STREAMS_MAX);
    problem_raise_for(PROBLEM_HOLD_MS, PROBLEM_WORKLOAD_API,
                      "the Workload API has refused a stream: %s; run fewer processes, or let each "
                      "share one source",
                      err->text);
    return -1;
}

/* The metadata shows that a program means to call this API, and is not relaying a request. */
static int on_open(struct grpc_call *grpc, struct err *err)
{
    const struct workload_method *method = workload_method_find(grpc->path);
    struct workload_api *w = grpc->owner;
    struct str mark = STR_NONE;
    struct call *c;

    if (!method)
        return err_set(err, ERR_MISSING, "the agent does not have this method");
    if (!http_get(grpc->head, STR("workload.spiffe.io"), &mark) || !str_eq(mark, STR("true")))
        return err_set(err, ERR_INVALID, "the metadata workload.spiffe.io: true is missing");
    if (!find_service(w, grpc->uid, err))
        return -1;
    if (method->is_stream && count_streams(w, grpc->uid) >= WORKLOAD_STREAMS_MAX)
        return refuse_stream(grpc->uid, err);
    c = MEM_NEW(struct call);
    c->grpc = grpc;
    c->method = method;
    list_push(&w->calls, &c->link);
    grpc->user = c;
    return 0;
}

static void on_close(struct grpc_call *grpc)
{
    struct call *c = grpc->user;

    list_remove(&c->link);
    mem_free(c);
}

/* Send the response, unless it is the last one again. */
static int answer(struct call *c, const struct local_service *s, struct str request,
                  struct err *err)
{
    const struct workload_facts facts = facts_of(c->grpc->owner, s);
    uint8_t digest[HASH_BYTES];
    struct secret response;
    struct arena a;
    int rc;

    arena_init(&a);
    secret_init(&response, RESPONSE_BYTES);
    rc = c->method->answer(&facts, request, &a, &response.buf, err);
    if (rc && err->code == ERR_DENIED)
        note_refusal(c->grpc->uid, err);
    if (rc == 0 && response.buf.failed)
        rc = err_set(err, ERR_LIMIT, "the response has more than %u bytes", RESPONSE_BYTES);
    hash_sha256(secret_str(&response), digest);
    if (rc == 0 && !(c->is_answered && hash_eq(digest, c->sent))) {
        grpc_call_send(c->grpc, secret_str(&response));
        memcpy(c->sent, digest, sizeof(digest));
        c->is_answered = true;
    }
    secret_done(&response);
    arena_done(&a);
    return rc;
}

static int on_message(struct grpc_call *grpc, struct str request, struct err *err)
{
    const struct local_service *s = find_service(grpc->owner, grpc->uid, err);

    return s ? answer(grpc->user, s, request, err) : -1;
}

/* A stream keeps its last response while there is no newer one. */
static enum grpc_step on_writable(struct grpc_call *grpc, struct err *err)
{
    struct call *c = grpc->user;
    const struct local_service *s;

    if (c->is_answered && !c->method->is_stream)
        return GRPC_DONE;
    s = find_service(grpc->owner, grpc->uid, err);
    if (!s)
        return GRPC_FAILED;
    if (c->is_answered && grpc_call_has_room(grpc))
        (void)answer(c, s, STR_NONE, err);
    return GRPC_GO_ON;
}

/* ---- the socket ---- */

static bool is_wanted(const struct agent_state *a)
{
    for (size_t i = 0; i < a->local.service_count; i++) {
        if (a->local.services[i].has_workload_api)
            return true;
    }
    return false;
}

static void open_socket(struct workload_api *w)
{
    const struct grpc_server_options o = {.on_open = on_open,
                                          .on_message = on_message,
                                          .on_writable = on_writable,
                                          .on_close = on_close,
                                          .owner = w,
                                          .takes_one_request = true,
                                          .connections_max = CONNECTIONS_MAX,
                                          .connections_per_user = WORKLOAD_CONNECTIONS_MAX,
                                          .message_bytes_max = REQUEST_BYTES,
                                          .buffered_bytes_max = BUFFERED_BYTES};
    const char *path;
    struct arena a;
    struct err err;
    int fd;

    arena_init(&a);
    path = user_folder_beside(w->agent->settings.socket_path, WORKLOAD_SOCKET, &a);
    fd = inherit_take_path(&w->agent->inherited, path);
    if (fd < 0)
        fd = serve_listen_unix(path, SOCKET_MODE, &err);
    if (fd >= 0) {
        w->server = grpc_server_new(w->agent->loop, fd, &o);
        problem_clear(&w->problem);
    } else {
        if (!w->problem)
            log_error("the Workload API is not served, trying again: %s", err.text);
        problem_raise(&w->problem, PROBLEM_WORKLOAD_API,
                      "the Workload API is not served: %s; if a container has created the folder "
                      "of %s, remove it",
                      err.text, path);
        timer_in(&w->timer, RETRY_MS);
    }
    arena_done(&a);
}

void workload_api_follow(struct workload_api *w)
{
    if (!w)
        return;
    if (!w->server && is_wanted(w->agent))
        open_socket(w);
    else
        problem_clear(&w->problem);
    for (struct list_node *l = w->calls.next; l != &w->calls; l = l->next)
        grpc_call_wake(CONTAINER(l, struct call, link)->grpc);
}

static void retry(struct task *t, unsigned notes)
{
    (void)notes; /* there is one timer */
    workload_api_follow(CONTAINER(t, struct workload_api, task));
}

struct workload_api *workload_api_new(struct agent_state *a, const struct certs *certs,
                                      const struct jwts *jwts)
{
    struct workload_api *w = MEM_NEW(struct workload_api);

    w->agent = a;
    w->certs = certs;
    w->jwts = jwts;
    list_init(&w->calls);
    task_init(&w->task, a->loop, retry);
    timer_init(&w->timer, &w->task, 1);
    workload_api_follow(w);
    return w;
}

void workload_api_free(struct workload_api *w)
{
    if (!w)
        return;
    grpc_server_free(w->server);
    timer_stop(&w->timer);
    task_forget(&w->task);
    problem_clear(&w->problem);
    mem_free(w);
}
