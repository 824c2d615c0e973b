/* /v1/hosts: the hosts of the mesh, and operations on one. */
#include "cmd/common/host_verdict.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/api/routes/api_servers.h"
#include "cmd/server/api/routes/bypassed_policies.h"
#include "cmd/server/api/routes/routes.h"
#include "cmd/server/api/routes/taken_ports.h"
#include "cmd/server/auth/read_access.h"
#include "cmd/server/hosts/ejections.h"
#include "cmd/server/hosts/enrol.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/host_view.h"
#include "cmd/server/publish/label_grants.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/publish/registration.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/problems.h"
#include "mesh/schema/identity.h"
#include "mesh/schema/service_name.h"
#include "store/records/ledger.h"
#include "store/records/registry.h"

static struct local_service service_of(const struct registry_workload *w)
{
    return (struct local_service){.ns = w->ns, .name = w->service, .instance = w->instance};
}

static void write_name(struct json_writer *w, const char *member,
                       const struct registry_workload *workload)
{
    const struct local_service s = service_of(workload);
    struct buf name;

    buf_init(&name, 1024);
    service_name_print(&s, &name);
    json_str(w, member, buf_str(&name));
    buf_done(&name);
}

/* "withdrawn" lists the services that callers do not use because they are unhealthy or drained. */
static void write_services(struct json_writer *w, const struct registry *reg, struct str host_id)
{
    size_t count;
    const struct registry_workload *list = registry_workloads_of(reg, host_id, &count);

    json_array(w, "services");
    for (size_t i = 0; i < count; i++)
        write_name(w, NULL, &list[i]);
    json_end(w);
    json_array(w, "withdrawn");
    for (size_t i = 0; i < count; i++) {
        if (list[i].withdrawn.n == 0)
            continue;
        json_object(w, NULL);
        write_name(w, "name", &list[i]);
        json_str(w, "reason", list[i].withdrawn);
        json_end(w);
    }
    json_end(w);
}

/* A stale server cannot know whether its agents have the newest state. */
static void write_state_elsewhere(const struct peer_query_host *there, struct json_writer *w)
{
    for (const struct node *n = there->state ? there->state->first : NULL; n; n = n->next) {
        if (there->is_server_stale && str_eq(n->key, STR("inSync"))) {
            json_bool(w, "inSync", false);
            json_flag(w, "syncUnknown", node_is_true(there->state, "inSync"));
        } else {
            json_key(w, n->key);
            json_node(w, NULL, n);
        }
    }
}

static void write_server(const struct api_call *c, const struct registry_host *h,
                         const struct peer_server *at, bool is_agent, struct json_writer *w)
{
    if (!at || peers_count(c->server->peers) == 1)
        return;
    json_str(w, "server", at->name);
    json_flag(w, "knowsOneServer", host_has_one_server(c->api, h, at->id, is_agent));
}

void api_write_stored_host(const struct server_state *s, struct json_writer *w,
                           const struct registry_host *h)
{
    json_str(w, "id", h->id);
    json_str(w, "name", h->name);
    json_str(w, "address", h->address);
    json_cstr(w, "state", registry_state_name(h->state));
    json_time(w, "joined", h->created_ms);
    if (h->token.n > 0)
        json_strf(w, "admittedBy", "token %.*s", STR_ARG(h->token));
    else
        json_str_if(w, "admittedBy", h->admitted_by);
    json_cstr(w, "endpoints",
              h->state == REGISTRY_ACTIVE ? presence_name(presence_of(s->presences, h->id))
                                          : "none");
    write_services(w, s->registry, h->id);
    json_array(w, "grants");
    for (size_t i = 0; i < h->grant_count; i++)
        json_strf(w, NULL, "%.*s/%.*s", STR_ARG(h->grants[i].ns), STR_ARG(h->grants[i].service));
    json_end(w);
    json_bool(w, "unrestricted", h->unrestricted);
    json_str(w, "namespace", registry_host_namespace(h));
    label_grants_write(s, h, w);
}

static bool is_served_elsewhere(const struct server_state *s, const struct registry_workload *w)
{
    size_t count;
    const struct registry_workload *const *all =
        registry_offers(s->registry, w->ns, w->service, &count);

    for (size_t i = 0; i < count; i++) {
        if (!str_eq(all[i]->host, w->host) && all[i]->withdrawn.n == 0 &&
            presence_of(s->presences, all[i]->host) == PRESENCE_IN_USE)
            return true;
    }
    return false;
}

/* Does each service and gateway of a host also run on another that is in use? */
static bool is_dispensable(const struct server_state *s, const struct registry_host *h)
{
    size_t count;
    const struct registry_workload *all = registry_workloads_of(s->registry, h->id, &count);

    for (size_t i = 0; i < count; i++) {
        if (!is_served_elsewhere(s, &all[i]))
            return false;
    }
    return true;
}

static void write_facts(struct api_call *c, struct json_writer *w, const struct registry_host *h)
{
    const struct server_state *s = c->server;
    const struct session *x = session_of(s, h->id);
    const void *agentless = map_get(&s->agentless, h->id);
    const struct peer_query_host *there = peer_query_host(c->peer_query, h->id);

    api_write_stored_host(s, w, h);
    taken_ports_write(c, h, w);
    SERVER_MODULES_CALL(describe_host, s, h, w);
    json_bool(w, "connected", x || agentless || there);
    json_flag(w, "unknown",
              h->state == REGISTRY_ACTIVE && !x && !agentless && !there &&
                  peer_query_is_partial(c->peer_query));
    json_flag(w, "retired",
              h->state == REGISTRY_ACTIVE && h->remove_after_ms > 0 && !x && !agentless && !there &&
                  presence_has_stopped(s->presences, h->id));
    json_flag(w, "shutDown",
              h->state == REGISTRY_ACTIVE && !x && !agentless && !there &&
                  presence_is_shut_down(s->presences, h->id) && is_dispensable(s, h));
    json_flag(w, "awaited",
              h->state == REGISTRY_ACTIVE && !there && presence_is_awaited(s->presences, h->id));
    if (there)
        write_server(c, h, peers_find(s->peers, there->server_id), !there->is_agentless, w);
    else if (x || agentless)
        write_server(c, h, peers_at(s->peers, 0), x != NULL, w);
    if (there)
        write_state_elsewhere(there, w);
    else if (x)
        session_json(x, w);
    else if (agentless)
        SERVER_MODULES_CALL(describe_agentless, agentless, w);
    else
        json_time(w, "lastSeen",
                  loop_wall_ms(s->loop) - MAX(presence_away_ms(s->presences, h->id), 0));
}

/* Are failing health checks all that is wrong with a host? */
static bool is_only_unhealthy(const struct node *host)
{
    const struct node *codes = node_get(host, STR("problemCodes"));

    for (const struct node *n = codes ? codes->first : NULL; n; n = n->next) {
        if (!str_eq(n->text, problem_code_name(PROBLEM_SERVICE_UNHEALTHY)))
            return false;
    }
    return codes && codes->first;
}

/* The facts come from a session, an Envoy or another server, and have a common form only in the
 * response, so the verdict reads them back from there. */
static void write_host(struct api_call *c, struct json_writer *w, const struct registry_host *h)
{
    const size_t start = w->out->n + w->needs_comma;
    bool may_restart = false;
    struct node *host;
    struct arena a;
    struct err err;

    write_facts(c, w, h);
    arena_init(&a);
    if (json_read(arena_printf(&a, "{%.*s}", STR_ARG(str_sub(buf_str(w->out), start, w->out->n))),
                  &a, &host, &err) == 0) {
        if (is_only_unhealthy(host))
            SERVER_MODULES_ASK(may_restart, may_restart, c->server, h);
        if (may_restart) {
            json_bool(w, "restarting", true);
            node_set(host, STR("restarting"), node_bool(&a, true));
        }
        bypassed_policies_write(c, h, host, w);
        host_verdict_add(host, loop_wall_ms(c->server->loop), &a);
        json_node(w, "verdict", node_get(host, STR("verdict")));
    }
    arena_done(&a);
}

void api_write_host(struct api_call *c, struct json_writer *w, const struct registry_host *h)
{
    struct buf whole;
    struct json_writer unread = json_writer(&whole);

    if (!c->caller.reads_own) {
        write_host(c, w, h);
        return;
    }
    buf_init(&whole, LIMIT_APPLY_BYTES);
    json_object(&unread, NULL);
    write_host(c, &unread, h);
    json_end(&unread);
    read_access_write_host(&c->caller, buf_str(&whole), w);
    buf_done(&whole);
}

static const struct registry_host *lookup_host(const struct api_call *c)
{
    const struct registry_host *h = registry_host(c->server->registry, c->params[0]);

    return h ? h : registry_host_named(c->server->registry, c->params[0]);
}

static const struct registry_host *find_host(struct api_call *c)
{
    const struct registry_host *h = lookup_host(c);

    if (h && read_access_allows_host(&c->caller, c->server->registry, h->id))
        return h;
    reply_problem(c->r, 404, "Not Found", "no host of that name or id (weft get hosts)");
    return NULL;
}

void api_get_host(struct api_call *c)
{
    const struct registry_host *h = find_host(c);
    struct identity caller;
    struct err ignored; /* a host's own identity is valid */

    if (!h)
        return;
    api_write_host(c, api_begin(c), h);
    if (identity_parse(host_view_calls_as(c->server, h, &c->arena), &caller, &ignored) == 0 &&
        read_access_allows(&c->caller, caller.ns))
        json_str(&c->writer, "callsAs", caller.uri);
    api_name_origins(c);
    api_end(c, 200);
}

/* The object of an audit row. */
static struct str describe_host(struct api_call *c, struct str name, struct str id)
{
    return arena_printf(&c->arena, "host %.*s (%.*s)", STR_ARG(name), STR_ARG(id));
}

/* Count the disconnected hosts, which learn of an ejection when they reconnect. */
static size_t count_away(const struct server_state *s)
{
    const struct registry_host *h;
    size_t n = 0;

    for (size_t i = 0; (h = registry_host_each(s->registry, &i));)
        n += h->state == REGISTRY_ACTIVE && !presence_has_agent(s->presences, h->id);
    return n;
}

/* Agents return an ejection to a server that has lost it. An Envoy can only show the loss. */
static bool has_only_agentless(const struct server_state *s)
{
    const struct registry_host *h;
    bool has = false;

    for (size_t i = 0; (h = registry_host_each(s->registry, &i));) {
        if (h->state == REGISTRY_ACTIVE && presence_has_agent(s->presences, h->id))
            return false;
        has |= h->state == REGISTRY_ACTIVE && presence_is_agentless(s->presences, h->id);
    }
    return has;
}

/* After a restore, an unknown host may have joined since the backup and have valid certificates. */
static void reply_not_removed(struct api_call *c, struct err *err)
{
    const struct server_state *s = c->server;
    int64_t restored_ms = 0;
    struct err unread;

    if (err->code == ERR_MISSING && ledger_restored_at(s->store, &restored_ms, &unread) == 0 &&
        restored_ms + s->settings.leaf_ns / 1000000 > loop_wall_ms(s->loop))
        (void)err_set(err, ERR_MISSING,
                      "%s; to refuse a host that the restore has lost: weft ca rotate --root",
                      arena_printf(&c->arena, "%s", err->text).p);
    reply_err(c->r, err);
}

/* Eject the host of the path, which is a member or was removed, and set *id. */
static int eject(struct api_call *c, struct ledger_audit *audit, struct str *id, struct err *err)
{
    const struct str reason = STR("ejected by an operator");
    const struct registry_host *h = lookup_host(c);
    struct server_state *s = c->server;
    struct ledger_ejection removal;

    if (h) {
        *id = arena_str(&c->arena, h->id);
        audit->object = describe_host(c, h->name, *id);
        return ledger_eject(s->store, *id, reason, audit, err);
    }
    if (ledger_removal_find(s->store, c->params[0], &c->arena, &removal, err))
        return -1;
    h = registry_host_by_pin(s->registry, removal.pin);
    if (h)
        return err_set(err, ERR_CONFLICT, "this host has joined again: weft host eject %.*s",
                       STR_ARG(h->name));
    *id = ledger_revoked_of(&removal).host;
    audit->object = describe_host(c, removal.name, *id);
    return ledger_eject_removed(s->store, &removal, reason, audit, err);
}

/* Say how an ejected machine can join again with a new key; empty if no way is known. `token` is
 * the ID of its join token, or empty. */
static struct str way_back(struct api_call *c, struct str host_id, struct str token)
{
    const struct server_state *s = c->server;
    struct ledger_token t;
    struct str provider;
    struct err err;

    if (ledger_find_unnamed_machine(s->store, host_id, &c->arena, &provider, &err))
        return arena_printf(&c->arena, "whether a provider admits it again is unknown: %s",
                            err.text);
    if (provider.n > 0 && publish_find_global(s->publish, KIND_IDENTITY_PROVIDER, provider))
        return arena_printf(
            &c->arena,
            "the machine can join again with a new key, because its rule of the "
            "provider %.*s has no machineClaim; delete the machine or take away its "
            "identity, or set approval in the rule",
            STR_ARG(provider));
    if (token.n > 0 && ledger_token_find(s->store, token, &c->arena, &t, &err) == 0 &&
        ledger_token_is_usable(&t, loop_wall_ms(s->loop)))
        return arena_printf(&c->arena,
                            "the machine can join again with a new key, because its join token has "
                            "uses left: weft token revoke %.*s",
                            STR_ARG(token));
    return STR_NONE;
}

/* Fail if a program on another host still accepts the revoked certificates of this one. */
static int check_own_tls(const struct api_call *c, struct str id, const char *done, struct err *err)
{
    const struct registry *registry = c->server->registry;
    const struct registry_workload *w;

    for (size_t i = 0; (w = registry_workload_each(registry, &i));) {
        if (w->has_own_tls && !str_eq(w->host, id))
            return err_set(err, ERR_CONFLICT,
                           "%s, but programs with direct_grpc or workload_api, such as %.*s/%.*s, "
                           "accept its certificates until these expire. To refuse them: weft ca "
                           "rotate --root",
                           done, STR_ARG(w->ns), STR_ARG(w->service));
    }
    return 0;
}

void api_eject_host(struct api_call *c)
{
    const struct registry_host *h = lookup_host(c);
    const struct str token = h ? arena_str(&c->arena, h->token) : STR_NONE;
    const struct node *last = api_find_last_instances(c, h ? h->id : STR_NONE);
    struct ledger_audit audit;
    struct str id = STR_NONE, way;
    struct err err;

    role_audit(c->server, c->r, "host.eject", &c->arena, &audit);
    if (eject(c, &audit, &id, &err) ||
        (has_only_agentless(c->server) && hold_note_revocation(c->server, &err))) {
        reply_not_removed(c, &err);
        return;
    }
    way = way_back(c, id, token);
    if (check_own_tls(c, id, "the host is ejected", &err)) {
        reply_problem(
            c->r, 409, "Conflict",
            arena_printf(&c->arena, "%s%s%.*s", err.text, way.n ? ". Also, " : "", STR_ARG(way)).p);
        return;
    }
    json_bool(api_begin(c), "ejected", true);
    json_uint(&c->writer, "away", count_away(c->server));
    api_write_unserved(c, STR_NONE, last);
    json_str_if(&c->writer, "warning", way);
    SERVER_MODULES_CALL(warn_of_host, c, STR_NONE);
    api_end(c, 200);
}

/* ---- changes ---- */

bool api_begin_host_change(struct api_call *c, const char *action, struct str *id,
                           struct ledger_audit *audit)
{
    const struct registry_host *h = find_host(c);

    if (!h)
        return false;
    *id = arena_str(&c->arena, h->id);
    role_audit(c->server, c->r, action, &c->arena, audit);
    audit->object = describe_host(c, h->name, h->id);
    return true;
}

static void reply_host(struct api_call *c, struct str id, int rc, const struct err *err)
{
    const struct registry_host *h = registry_host(c->server->registry, id);

    if (rc || !h) {
        reply_err(c->r, err);
        return;
    }
    api_write_host(c, api_begin(c), h);
    api_end(c, 200);
}

/* Remove the host of the path. Of an ejected one, only the ID and its machine may be left. */
static int remove_host(struct api_call *c, struct err *err)
{
    const struct registry_host *h = lookup_host(c);
    const bool is_member = h && h->state == REGISTRY_ACTIVE;
    struct ledger_audit audit;

    role_audit(c->server, c->r, "host.remove", &c->arena, &audit);
    if (!h) {
        audit.object = arena_printf(&c->arena, "ejected host %.*s", STR_ARG(c->params[0]));
        return ledger_forget_ejected_machine(c->server->store, c->params[0], &audit, err);
    }
    audit.object = describe_host(c, h->name, h->id);
    if (registry_host_delete(c->server->registry, arena_str(&c->arena, h->id), &audit, err))
        return -1;
    return is_member ? hold_note_revocation(c->server, err) : 0;
}

/* Has the host been away for longer than its certificates last? */
static bool has_expired(const struct server_state *s, const struct registry_host *h)
{
    return presence_away_ms(s->presences, h->id) > s->settings.leaf_ns / 1000000;
}

void api_remove_host(struct api_call *c)
{
    const struct registry_host *h = lookup_host(c);
    const struct node *last = api_find_last_instances(c, h ? h->id : STR_NONE);
    const struct str member =
        h && h->state == REGISTRY_ACTIVE ? arena_str(&c->arena, h->name) : STR_NONE;
    const struct str holder =
        member.n > 0 && !has_expired(c->server, h) ? arena_str(&c->arena, h->id) : STR_NONE;
    struct err err;

    if (remove_host(c, &err) ||
        (holder.n > 0 && check_own_tls(c, holder, "the host is removed", &err))) {
        reply_not_removed(c, &err);
        return;
    }
    json_bool(api_begin(c), "removed", true);
    api_write_unserved(c, STR_NONE, last);
    if (member.n > 0)
        SERVER_MODULES_CALL(warn_of_host, c, member);
    api_end(c, 200);
}

const char *const api_leave_query[] = {"dryRun", NULL};
const struct request_member api_leave_body[] = {
    {"calls", REQUEST_LIST, .offset = 0,
     .about =
         "For a dry run: the full names, or IP:PORT, of the services that the host has called."},
    {0}};

void api_leave(struct api_call *c)
{
    const struct registry_host *h = registry_host(c->server->registry, c->caller.host_id);
    struct str id = arena_str(&c->arena, c->caller.host_id);
    const bool is_dry = api_switch(c, "dryRun");
    struct ledger_audit audit;
    struct err err;

    if (!h || h->state != REGISTRY_ACTIVE) {
        reply_problem(c->r, 403, "Forbidden", "this host is no member");
        return;
    }
    role_audit(c->server, c->r, "host.leave", &c->arena, &audit);
    audit.object = describe_host(c, h->name, id);
    if (!is_dry && registry_host_delete(c->server->registry, id, &audit, &err)) {
        reply_err(c->r, &err);
        return;
    }
    json_bool(api_begin(c), "removed", !is_dry);
    if (is_dry) {
        struct str calls = STR_NONE;

        api_read_body(c, &calls);
        api_write_last_instances(c, id, &c->writer);
        api_write_refusing_services(c, h, calls);
    }
    api_end(c, 200);
}

/* ---- hosts that wait for an operator ---- */

const struct request_member api_approve_body[] = {{"services", REQUEST_LIST, .offset = 0}, {0}};

/* If the request lists services, they replace the grants of the host's token. */
static int approve(struct api_call *c, struct str id, struct ledger_audit *audit, struct err *err)
{
    const struct registry_host *h = registry_host(c->server->registry, id);
    struct registry_grant grants[ENROL_GRANTS_MAX];
    struct str list = STR_NONE;
    size_t count;

    api_read_body(c, &list);
    if (h->state == REGISTRY_ACTIVE)
        return err_set(err, ERR_CONFLICT, "host %.*s is a member already", STR_ARG(h->name));
    if (list.n == 0)
        return registry_host_approve(c->server->registry, id, h->unrestricted, h->grants,
                                     h->grant_count, audit, err);
    if (enrol_read_grants(list, false, grants, &count, err))
        return -1;
    audit->message = list;
    return registry_host_approve(c->server->registry, id, false, grants, count, audit, err);
}

void api_approve_host(struct api_call *c)
{
    struct ledger_audit audit;
    struct str id;
    struct err err;

    if (api_begin_host_change(c, "host.approve", &id, &audit))
        reply_host(c, id, approve(c, id, &audit, &err), &err);
}

void api_refuse_host(struct api_call *c)
{
    const struct registry_host *h;
    struct ledger_audit audit;
    struct str id;
    struct err err;
    int rc;

    if (!api_begin_host_change(c, "host.refuse", &id, &audit))
        return;
    h = registry_host(c->server->registry, id);
    if (h->state == REGISTRY_PENDING)
        rc = registry_host_delete(c->server->registry, id, &audit, &err);
    else
        rc = err_set(&err, ERR_CONFLICT,
                     "host %.*s does not wait for an approval; to take a member out: weft host "
                     "remove, or eject",
                     STR_ARG(h->name));
    if (rc) {
        reply_err(c->r, &err);
        return;
    }
    json_bool(api_begin(c), "refused", true);
    api_end(c, 200);
}

const struct request_member api_rename_body[] = {{"name", REQUEST_TEXT, .is_required = true}, {0}};

void api_rename_host(struct api_call *c)
{
    struct ledger_audit audit;
    struct str id, name;
    struct err err;

    if (!api_begin_host_change(c, "host.rename", &id, &audit))
        return;
    api_read_body(c, &name);
    audit.message = arena_printf(&c->arena, "to %.*s", STR_ARG(name));
    reply_host(c, id, registry_host_rename(c->server->registry, id, name, &audit, &err), &err);
}

/* ---- grants ---- */

const struct request_member api_grant_body[] = {{"services", REQUEST_LIST, .is_required = true},
                                                {0}};

typedef int change_fn(struct registry *r, struct str id, const struct registry_grant *grants,
                      size_t count, const struct ledger_audit *audit, struct err *err);

static int change_labels(struct api_call *c, struct str id, struct label_request *r,
                         struct ledger_audit *audit, struct err *err)
{
    struct server_state *s = c->server;

    audit->message = r->list;
    return label_grants_change(s, registry_host(s->registry, id), r, audit, err);
}

static bool are_named(const struct registry_grant *grants, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (!registry_grant_is_named(&grants[i]))
            return false;
    }
    return true;
}

/* Fail if the host may still be served under a name that it took by one of these revoked grants.
 * The store may have lost that name, which only an allow list refuses then. */
static int check_revoked(struct api_call *c, const struct registry_host *h,
                         const struct registry_grant *grants, size_t count, struct err *err)
{
    const char *who = NULL;

    if (are_named(grants, count) || !ejections_may_lack_certificates(c->api->ejections, h))
        return 0;
    if (!registry_allow_list_is_whole(c->server->registry, h, grants, count))
        who = "because of the number of its grants and names, every service";
    else
        SERVER_MODULES_ASK(who, name_proxies, c);
    if (!who)
        return 0;
    return err_set(err, ERR_CONFLICT,
                   "the grant is revoked, but the host may have taken names that the server has "
                   "forgotten, and %s still accepts those. To refuse them: weft host eject %.*s. "
                   "That is not needed if the server was neither restored nor reset to a snapshot",
                   who, STR_ARG(h->name));
}

/* The store may have lost the grant that was to be revoked. */
static void advise_on_missing(struct api_call *c, const struct registry_host *h, struct err *err)
{
    if (err->code == ERR_MISSING && ejections_may_lack_certificates(c->api->ejections, h))
        (void)err_set(err, ERR_MISSING,
                      "%s; if the server has forgotten it in a restore or a snapshot, grant the "
                      "service by name and revoke it, or run: weft host eject %.*s",
                      arena_printf(&c->arena, "%s", err->text).p, STR_ARG(h->name));
}

static void change_grants(struct api_call *c, const char *action, change_fn *change)
{
    const bool is_revocation = change == registry_host_revoke;
    struct registry_grant grants[ENROL_GRANTS_MAX];
    const struct registry_host *h;
    struct ledger_audit audit;
    const struct node *last;
    struct str id, list;
    struct err err;
    size_t count, revocations;
    bool has_revoked;
    int rc;

    if (!api_begin_host_change(c, action, &id, &audit))
        return;
    revocations = ledger_revocation_count(c->server->store, id);
    api_read_body(c, &list);
    if (label_grants_are_named(list)) {
        struct label_request r = {.list = list, .is_revocation = is_revocation};

        rc = change_labels(c, id, &r, &audit, &err);
        if (rc == 0 && is_revocation)
            rc = hold_note_revocation(c->server, &err);
        reply_host(c, id, rc, &err);
        return;
    }
    audit.message = list;
    last = api_find_last_instances(c, id);
    rc = enrol_read_grants(list, true, grants, &count, &err);
    if (rc == 0)
        rc = change(c->server->registry, id, grants, count, &audit, &err);
    if (rc == 0) /* now, so that the response shows it */
        registration_recheck(c->server, id);
    if (rc == 0 && is_revocation)
        rc = hold_note_revocation(c->server, &err);
    h = registry_host(c->server->registry, id);
    if (h && is_revocation && rc)
        advise_on_missing(c, h, &err);
    else if (h && is_revocation)
        rc = check_revoked(c, h, grants, count, &err);
    has_revoked = ledger_revocation_count(c->server->store, id) > revocations;
    if (rc || !h || (has_revoked && check_own_tls(c, id, "the grant is revoked", &err))) {
        reply_err(c->r, &err);
        return;
    }
    api_write_host(c, api_begin(c), h);
    if (has_revoked) {
        api_write_unserved(c, id, last);
        SERVER_MODULES_CALL(warn_of_host, c, STR_NONE);
    }
    api_end(c, 200);
}

void api_grant_host(struct api_call *c)
{
    change_grants(c, "host.grant", registry_host_grant);
}

void api_revoke_host(struct api_call *c)
{
    change_grants(c, "host.revoke", registry_host_revoke);
}
