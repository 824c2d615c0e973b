/* /v1/hosts/{host}/drain and undrain. The writer asks the server with the host's session whether
 * the agent can be drained, writes the audit row, and then has that server send the command.
 * Also /v1/agent/drain/preview, for a drain that is begun on the host. */
#include "cmd/common/drain_warning.h"
#include "cmd/server/api/routes/drain_effects.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/receipt.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/catalog/catalog.h"
#include "mesh/format/json.h"
#include "mesh/schema/service_name.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

#define ROUTE       "host.drain"
#define UNCONFIRMED "the agent has not confirmed the command; it may be restarting: try again"

/* ---- at the server with the session ---- */

/* An answer that waits for the agent's confirmation. */
struct held_answer {
    struct peer_request *r;
    struct receipt *receipt;
    struct buf body;
};

static void free_answer(struct held_answer *h)
{
    buf_done(&h->body);
    mem_free(h);
}

static void on_writer_gone(struct peer_request *r)
{
    struct held_answer *h = r->user;

    receipt_cancel(h->receipt);
    free_answer(h);
}

static void on_receipt(void *arg, bool is_confirmed)
{
    struct held_answer *h = arg;
    struct err err;

    h->r->on_gone = NULL;
    (void)err_set(&err, ERR_IO, UNCONFIRMED);
    if (is_confirmed)
        peer_answer(h->r, buf_str(&h->body));
    else
        peer_refuse(h->r, &err);
    free_answer(h);
}

/* The answer is the host's object. */
static void send_command(struct peer_request *r, struct session *x,
                         const struct registry_host *host, const struct node *command)
{
    struct api *api = r->owner;
    struct api_call c = {.api = api, .server = api->server};
    struct held_answer *h = MEM_NEW(struct held_answer);
    struct json_writer w = json_writer(&h->body);
    struct buf b;

    h->r = r;
    buf_init(&h->body, LIMIT_APPLY_BYTES);
    arena_init(&c.arena);
    json_object(&w, NULL);
    api_write_host(&c, &w, host);
    json_end(&w);
    arena_done(&c.arena);
    buf_init(&b, LIMIT_API_BODY_BYTES);
    w = message_begin(&b, node_is_true(command, "end") ? MESSAGE_UNDRAIN : MESSAGE_DRAIN);
    json_uint(&w, "deadlineMs", node_uint(command, "deadlineMs"));
    json_str(&w, "service", node_text(command, "service"));
    json_flag(&w, "announce", node_is_true(command, "announce"));
    h->receipt = receipt_request(api->server, x, &w, on_receipt, h);
    r->user = h;
    r->on_gone = on_writer_gone;
    json_end(&w);
    session_send(x, &b);
}

/* It answers unless it fails. */
static int take_command(struct peer_request *r, struct arena *a, struct err *err)
{
    const struct api *api = r->owner;
    const struct registry_host *h;
    struct node *command;
    struct session *x;

    if (json_read(arena_str(a, r->body), a, &command, err))
        return -1;
    h = registry_host(api->server->registry, node_text(command, "host"));
    x = h ? session_of(api->server, h->id) : NULL;
    if (h && agentless_is_connected(api->server, h->id))
        return err_set(err, ERR_CONFLICT, "this host has an Envoy, and only agents can be drained");
    if (!x)
        return err_set(err, ERR_CONFLICT, "the host is not connected: run weft drain there");
    if (node_is_true(command, "trial"))
        peer_answer(r, STR_NONE);
    else
        send_command(r, x, h, command);
    return 0;
}

static void on_command(struct peer_request *r)
{
    struct arena a;
    struct err err;

    arena_init(&a);
    if (take_command(r, &a, &err))
        peer_refuse(r, &err);
    arena_done(&a);
}

void api_add_drain_route(struct api *api, struct peer_route *route)
{
    *route = (struct peer_route){.name = ROUTE, .run = on_command, .owner = api};
    peers_add_route(api->server->peers, route);
}

/* ---- at the writer ---- */

struct drain_request {
    struct str service, reason;
    int64_t deadline_ms;
    bool announces;
};

const struct request_member api_drain_body[] = {
    {"service", REQUEST_TEXT, offsetof(struct drain_request, service), .selects_instances = true,
     .about = "Without it, the request applies to the whole host."},
    {"deadline", REQUEST_DURATION, offsetof(struct drain_request, deadline_ms),
     .if_empty = "the deadline is 30s"},
    {"announce", REQUEST_BOOL, .offset = offsetof(struct drain_request, announces)},
    {"reason", REQUEST_TEXT, offsetof(struct drain_request, reason),
     .about = "A text for the audit log."},
    {.name = NULL},
};

const struct request_member api_undrain_body[] = {
    {"service", REQUEST_TEXT, offsetof(struct drain_request, service), .selects_instances = true,
     .about = "Without it, the request applies to the whole host."},
    {"deadline", REQUEST_DURATION, .offset = offsetof(struct drain_request, deadline_ms)},
    {.name = NULL},
};

struct drain {
    struct server_state *server;
    struct serve_request *r;
    struct arena arena;
    struct str host_id, server_id;
    struct drain_request request;
    struct ledger_audit audit;
    struct node *effects; /* the members that the response has besides the host's */
    bool is_end, is_trial;
    struct peer_call *call;
};

static void free_drain(struct drain *d)
{
    d->r->on_gone = NULL;
    peers_cancel(d->call);
    arena_done(&d->arena);
    mem_free(d);
}

static void on_client_gone(struct serve_request *r)
{
    free_drain(r->user);
}

static void on_answer(void *arg, const struct peer_answer *answer);

static void ask(struct drain *d, bool is_trial)
{
    struct buf b;
    struct json_writer w = json_writer(&b);

    d->is_trial = is_trial;
    buf_init(&b, PEERS_BODY_BYTES);
    json_object(&w, NULL);
    json_str(&w, "host", d->host_id);
    json_str(&w, "service", d->request.service);
    json_int(&w, "deadlineMs", d->request.deadline_ms);
    json_flag(&w, "end", d->is_end);
    json_flag(&w, "announce", d->request.announces);
    json_flag(&w, "trial", is_trial);
    json_end(&w);
    d->call = peers_call(d->server->peers, d->server_id,
                         &(struct peer_question){.route = ROUTE,
                                                 .body = buf_str(&b),
                                                 .timeout_ms = RECEIPT_MS + PEERS_ASK_MS},
                         on_answer, d);
    buf_done(&b);
}

/* Respond with the host's object and the effects. */
static void reply_with_host(struct drain *d, struct str host)
{
    struct serve_request *r = d->r;
    struct node *root;
    struct buf out;
    struct err err;
    const int rc = json_read(host, &d->arena, &root, &err);

    buf_init(&out, LIMIT_APPLY_BYTES);
    for (const struct node *n = d->effects->first; rc == 0 && n; n = n->next)
        node_set(root, n->key, node_copy(&d->arena, n));
    if (rc == 0)
        json_write(root, 0, &out);
    free_drain(d);
    if (rc)
        reply_err(r, &err);
    else
        reply_json(r, 200, &out);
    buf_done(&out);
}

static void on_answer(void *arg, const struct peer_answer *answer)
{
    struct drain *d = arg;
    struct serve_request *r = d->r;
    struct err err;

    d->call = NULL;
    if (answer->err)
        err = *answer->err;
    if (answer->err && err.code == ERR_UNKNOWN) /* the command is safe to repeat */
        err.code = ERR_IO;
    if (answer->err || (d->is_trial && ledger_audit_write(d->server->store, &d->audit, &err))) {
        free_drain(d);
        reply_err(r, &err);
    } else if (d->is_trial) {
        ask(d, false);
    } else {
        reply_with_host(d, answer->body);
    }
}

/* An empty `text` matches any service. */
static bool offers(const struct registry *reg, struct str host, struct str text)
{
    const struct service_name name = service_name_read(text);
    size_t count;
    const struct registry_workload *list = registry_workloads_of(reg, host, &count);

    for (size_t i = 0; i < count; i++) {
        const struct local_service s = {
            .ns = list[i].ns, .name = list[i].service, .instance = list[i].instance};

        if (!text.n || service_name_is(&name, &s))
            return true;
    }
    return false;
}

static bool has_instance_on(const struct service *s, struct str host_id)
{
    for (size_t i = 0; i < s->workload_count; i++) {
        if (str_eq(s->workloads[i]->host_id, host_id))
            return true;
    }
    return false;
}

/* Return the service's item of /v1/endpoints, which weft host drain judges too; or NULL. */
static const struct node *endpoints_of(const struct service *s, struct arena *a)
{
    struct buf text;
    struct json_writer w = json_writer(&text);
    struct node *item;
    struct err too_large;
    int rc;

    buf_init(&text, LIMIT_APPLY_BYTES);
    json_object(&w, NULL);
    api_write_endpoints(&w, s);
    json_end(&w);
    rc = json_read(arena_str(a, buf_str(&text)), a, &item, &too_large);
    buf_done(&text);
    return rc ? NULL : item;
}

static struct node *list_warnings(struct api_call *c, const struct registry_host *h,
                                  struct str service)
{
    const struct catalog *all = publish_catalog(c->server->publish);
    const struct drain_target target = {h->name, service};
    struct node *list = node_new(&c->arena, NODE_LIST);

    for (size_t i = 0; i < all->service_count; i++) {
        const struct str text =
            has_instance_on(all->services[i], h->id)
                ? drain_warning(&target, endpoints_of(all->services[i], &c->arena), &c->arena)
                : STR_NONE;

        if (text.n)
            node_append(list, node_string(&c->arena, text));
    }
    return list;
}

/* Return an object with "lastOfRoute" and "bypassed". */
static struct node *find_effects(struct api_call *c, struct str host_id, struct str service)
{
    const struct instance_choice choice = {host_id, service_name_read(service)};
    struct node *effects = node_new(&c->arena, NODE_MAP);
    struct node *bypassed = node_new(&c->arena, NODE_LIST);

    node_set(effects, STR("lastOfRoute"), drain_effects_on_routes(c, &choice));
    node_set(effects, STR("bypassed"), bypassed);
    SERVER_MODULES_CALL(warn_of_drain, c, &choice, bypassed);
    return effects;
}

static struct node *find_warned_effects(struct api_call *c, const struct registry_host *h,
                                        struct str service)
{
    struct node *effects = find_effects(c, h->id, service);
    struct node *warnings = list_warnings(c, h, service);

    for (const struct node *n = node_first(effects, "lastOfRoute"); n; n = n->next)
        node_append(warnings, node_string(&c->arena, n->text));
    node_set(effects, STR("warnings"), warnings);
    return effects;
}

static void write_members(const struct node *object, struct json_writer *w)
{
    for (const struct node *n = object->first; n; n = n->next) {
        json_key(w, n->key);
        json_node(w, NULL, n);
    }
}

const char *const api_drain_query[] = {"dryRun", NULL};

static void change_drain(struct api_call *c, const char *action, bool is_end)
{
    struct drain_request request = {.deadline_ms = 30000};
    struct ledger_audit audit;
    struct str id, server;
    const struct registry_host *host;
    struct node *effects;
    struct drain *d;
    struct err err;

    if (!api_begin_host_change(c, action, &id, &audit))
        return;
    api_read_body(c, &request);
    if (drain_check_reason(request.reason, &err)) {
        reply_err(c->r, &err);
        return;
    }
    if (!offers(c->server->registry, id, request.service)) {
        (void)err_set(&err, ERR_MISSING, "the host offers no %s",
                      request.service.n ? "such service" : "service");
        reply_err(c->r, &err);
        return;
    }
    host = registry_host(c->server->registry, id);
    effects =
        is_end ? node_new(&c->arena, NODE_MAP) : find_warned_effects(c, host, request.service);
    if (api_switch(c, "dryRun")) {
        api_write_host(c, api_begin(c), host);
        write_members(effects, &c->writer);
        api_end(c, 200);
        return;
    }
    server = presence_server_of(c->server->presences, id);
    audit.message = api_join_message(request.service, request.reason, &c->arena);
    d = MEM_NEW(struct drain);
    *d = (struct drain){
        .server = c->server,
        .r = c->r,
        .host_id = id,
        .server_id = arena_str(&c->arena, server.n ? server : peers_at(c->server->peers, 0)->id),
        .request = request,
        .audit = audit,
        .effects = effects,
        .is_end = is_end};
    d->arena = c->arena; /* with the texts above */
    arena_init(&c->arena);
    c->r->user = d;
    c->r->on_gone = on_client_gone;
    ask(d, !request.announces); /* only the drain that follows is audited */
}

void api_drain_host(struct api_call *c)
{
    change_drain(c, "host.drain", false);
}

void api_undrain_host(struct api_call *c)
{
    change_drain(c, "host.undrain", true);
}

const struct request_member api_drain_preview_body[] = {
    {"service", REQUEST_TEXT, offsetof(struct drain_request, service),
     .about = "Without it, the request applies to the whole host."},
    {.name = NULL},
};

void api_drain_preview(struct api_call *c)
{
    const struct registry_host *h = api_calling_member(c);
    struct drain_request request = {0};

    if (!h)
        return;
    api_read_body(c, &request);
    write_members(find_effects(c, h->id, request.service), api_begin(c));
    api_end(c, 200);
}
