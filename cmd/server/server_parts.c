#include "cmd/server/server_parts.h"

#include "cmd/server/api/dispatch/dispatch.h"
#include "cmd/server/api/dispatch/forward.h"
#include "cmd/server/api/dispatch/operation.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/api/problems/unsafe_documents.h"
#include "cmd/server/auth/activity.h"
#include "cmd/server/auth/throttle.h"
#include "cmd/server/certs/rotation.h"
#include "cmd/server/change/change_log.h"
#include "cmd/server/change/change_queue.h"
#include "cmd/server/explain/kept_rules.h"
#include "cmd/server/hosts/ejections.h"
#include "cmd/server/hosts/membership.h"
#include "cmd/server/hosts/renewal_queue.h"
#include "cmd/server/hosts/reserved_names.h"
#include "cmd/server/peers/settings_follower.h"
#include "cmd/server/publish/label_grants.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/publish/registrar.h"
#include "cmd/server/publish/retention.h"
#include "cmd/server/session/member_callers.h"
#include "cmd/server/session/plain_callers.h"
#include "cmd/server/session/requests.h"
#include "cmd/server/state/audit_stream.h"
#include "cmd/server/state/audit_trim.h"
#include "cmd/server/state/mesh_settings.h"
#include "cmd/server/state/module.h"
#include "cmd/server/storage/storage.h"
#include "cmd/server/upkeep/authority_renewal.h"
#include "cmd/server/upkeep/daily_backup.h"
#include "cmd/server/upkeep/key_holders.h"
#include "mesh/base/mem.h"

static int open_settings(struct server_parts *p, struct err *err)
{
    struct server_state *s = p->state;
    struct str proposal;
    struct arena a;

    arena_init(&a);
    if (mesh_settings_check_root(s->store, s->revisions, &s->settings, &a, err) == 0 &&
        mesh_settings_open(s->store, &s->settings, &a, &proposal, err) == 0)
        p->settings_follower = settings_follower_new(s, proposal, err);
    arena_done(&a);
    return p->settings_follower ? 0 : -1;
}

static void follow_role(struct store_observer *o)
{
    struct server_parts *p = CONTAINER(o, struct server_parts, role);
    struct server_state *s = p->state;

    if (store_is_writer(s->store) && s->jobs.is_follower)
        server_modules_tell(s, &(struct server_event){.type = SERVER_BECAME_WRITER});
    jobs_set_writer(&s->jobs, store_is_writer(s->store));
}

int server_check_membership(const struct server_state *s, struct err *err)
{
    if (!peers_is_removed(s->peers))
        return peers_check_superseded(s->peers, err);
    return err_set(err, ERR_MISSING,
                   "this server was removed from the mesh; to add it again, run weft server join "
                   "TOKEN --replace");
}

int server_parts_open(struct server_parts *p, struct err *err)
{
    struct server_state *s = p->state;
    struct api *api = &p->api;

    api->routes = api_routes_new();
    api->port = (struct api_port){.handle = api_handle, .body_limit = api_body_limit};
    jobs_set_writer(&s->jobs, store_is_writer(s->store));
    s->peers = peers_new(s);
    storage_link(api->storage);
    if (server_check_membership(s, err))
        return -1;
    if (open_settings(p, err))
        return -1;
    if (label_grants_adopt(s, err))
        return -1;
    s->publish = publish_new(s, err);
    s->presences = s->publish ? presence_new(s, err) : NULL;
    p->reserved_names = s->presences ? reserved_names_new(s, err) : NULL;
    if (!p->reserved_names)
        return -1;
    p->registrar = registrar_new(s);
    p->retention = retention_new(s);
    p->audit_trim = audit_trim_new(s);
    if (s->settings.logs_audit && !(p->audit_stream = audit_stream_new(s, err)))
        return -1;
    s->activity = activity_new(s);
    s->throttle = throttle_new();
    s->sessions = sessions_new(s, err);
    if (!s->sessions)
        return -1;
    hold_set_examiner(s, kept_rules_examine);
    api->server = s;
    api_add_drain_route(api, &p->drain_route);
    api->forwarding = forwarding_new(api, api_handle);
    api->peer_query_route = peer_query_route_new(api);
    /* An agent learns first whom to refuse. */
    api->ejections = ejections_new(s, err);
    if (!api->ejections)
        return -1;
    membership_add_handler(s, &p->membership);
    api->plain_callers = plain_callers_new(s);
    api->member_callers = member_callers_new(s);
    api->questions = questions_new(s);
    api->renewals = renewal_queue_new(s);
    api->rotation = rotation_new(s, &(struct rotation_options){p->certify, p->arg}, err);
    if (!api->rotation)
        return -1;
    p->authority_renewal = authority_renewal_new(s);
    s->key_holders = key_holders_new(s, api->rotation);
    api->daily_backup = daily_backup_new(s, err);
    if (!api->daily_backup || server_modules_open(s, api, err))
        return -1;
    api->unsafe_documents = unsafe_documents_new(s);
    api->change_log = change_log_new(s);
    api->changes = change_queue_new(
        &(struct change_target){.server = s, .plain_callers = api->plain_callers}, err);
    if (!api->changes)
        return -1;
    api->watches = api_watches_new(api);
    store_observe(s->store, &p->role, follow_role);
    return publish_now(s->publish, err);
}

void server_parts_close(struct server_parts *p)
{
    struct server_state *s = p->state;
    struct api *api = &p->api;

    store_unobserve(&p->role);
    retention_free(p->retention);
    registrar_free(p->registrar);
    peers_remove_route(&p->drain_route);
    if (s->peers)
        peers_stop_answering(s->peers);
    storage_unlink(api->storage);
    audit_trim_free(p->audit_trim);
    settings_follower_free(p->settings_follower);
    if (s->presences)
        presence_save(s->presences);
    if (s->sessions)
        sessions_close_all(s);
    server_modules_tell(s, &(struct server_event){SERVER_DISCONNECTING, .why = "the server stops"});
    api_watches_free(api->watches);
    p->close_listeners(p->arg);
    operation_end_watches(api);
    api_cancel_backup(api);
    change_log_free(api->change_log);
    unsafe_documents_free(api->unsafe_documents);
    forwarding_free(api->forwarding);
    peer_query_route_free(api->peer_query_route);
    server_modules_close(s); /* they may have jobs in the queue */
    change_queue_free(api->changes);
    daily_backup_free(api->daily_backup);
    key_holders_free(s->key_holders);
    authority_renewal_free(p->authority_renewal);
    rotation_free(api->rotation);
    renewal_queue_free(api->renewals);
    questions_free(api->questions);
    member_callers_free(api->member_callers);
    plain_callers_free(api->plain_callers);
    ejections_free(api->ejections);
    sessions_free(s->sessions);
    throttle_free(s->throttle);
    activity_free(s->activity);
    audit_stream_free(p->audit_stream);
    reserved_names_free(p->reserved_names);
    presence_free(s->presences);
    publish_free(s->publish);
    peers_free(s->peers);
    mem_free(api->routes);
}
