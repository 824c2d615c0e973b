#include "cmd/server/api/problems/server_problems.h"

#include <sys/stat.h>

#include "cmd/server/api/call/api_call.h"
#include "cmd/server/api/problems/role_problems.h"
#include "cmd/server/api/problems/route_problems.h"
#include "cmd/server/api/problems/unsafe_documents.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/presence.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/hold.h"
#include "cmd/server/session/removed_hosts.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/module.h"
#include "cmd/server/storage/storage.h"
#include "cmd/server/upkeep/daily_backup.h"
#include "cmd/server/upkeep/expiries.h"
#include "mesh/base/text.h"
#include "mesh/base/version.h"
#include "mesh/catalog/catalog.h"
#include "mesh/os/problems.h"
#include "mesh/os/server_account.h"
#include "pki/ca.h"
#include "pki/creds.h"
#include "pki/lifetime.h"
#include "store/records/revision.h"
#include "store/store.h"

#define AMBIGUOUS_NAMES_SHOWN 3u

static void check_own_certificate(const struct server_state *s, struct problems *p)
{
    int64_t end_ms = creds_not_after_ms(s->creds), left_ms = end_ms - loop_wall_ms(s->loop);

    if (loop_wall_ms(s->loop) > ca_issuer_not_after_ms(s->ca)) /* that is the problem then */
        return;
    if (left_ms <= (end_ms - lifetime_issued_ms(creds_not_before_ms(s->creds), end_ms)) / 2)
        problems_add(p, PROBLEM_CERTIFICATE_NOT_RENEWED,
                     "the server's own certificate ends in %lld minutes and was not renewed: look "
                     "at journalctl -u weft-server",
                     (long long)(MAX(left_ms, 0) / 60000));
}

static void check_release(const char *role, struct str name, struct str version, struct problems *p)
{
    if (version.n > 0 && version_compare(version, STR(VERSION_OLDEST_PEER)) < 0)
        problems_add(p, PROBLEM_OLD_RELEASE,
                     "the %s %.*s has version %.*s, so it may refuse or ignore rules: upgrade it, "
                     "and any other of that age, to " VERSION_OLDEST_PEER " or later",
                     role, STR_ARG(name), STR_ARG(version));
}

/* Such an agent keeps its session, because its endpoints would otherwise be withdrawn. Each server
 * knows the oldest of its agents. */
static void check_releases(const struct server_state *s, struct problems *p)
{
    for (size_t i = 0; i < peers_count(s->peers); i++) {
        const struct peer_server *server = peers_at(s->peers, i);
        struct peer_status status = {0};

        if (server->is_self)
            sessions_note_oldest(s, &status);
        else if (server->is_reachable)
            status = server->status;
        check_release("server", server->name, server->version, p);
        check_release("host", str_from(status.oldest_agent_host), str_from(status.oldest_agent), p);
    }
}

/* A copy of an earlier release's unit gives the folder back to the agent's account. */
static void note_shared_account(const struct server_state *s, struct problems *p)
{
    const uint32_t own = server_account_uid();
    struct stat st;

    if (own && str_eq(str_from(s->settings.state_dir), STR(SERVER_ACCOUNT_HOME)) &&
        stat(SERVER_ACCOUNT_HOME, &st) == 0 && st.st_uid != 0 && st.st_uid != own)
        problems_note(
            p, SERVER_ACCOUNT_HOME
            " does not belong to the server's account, so the agent may read the database: "
            "replace copies of older units (systemctl cat weft-agent weft-server) with drop-ins, "
            "and restart the server");
}

static void note_changed_settings(const struct server_state *s, struct problems *p)
{
    struct arena a;

    arena_init(&a);
    if (s->config_dir &&
        server_settings_has_changed(server_path(&a, s->config_dir, "server.ini"), &s->settings))
        problems_note(p, "server.ini has changed since the server started, and takes effect only "
                         "after: systemctl restart weft-server");
    arena_done(&a);
}

static bool knows_writer(const struct store *store)
{
    return store_is_writer(store) || (!store_is_stale(store) && store_writer(store));
}

static void note_unconfirmed(const struct server_state *s, struct problems *p)
{
    int64_t undo_ms = revision_undo_ms(s->revisions);
    long long revision = revision_unconfirmed(s->revisions);
    struct buf at;

    if (!undo_ms || (hold_is_on(s) && undo_ms < loop_wall_ms(s->loop))) /* the undo waits */
        return;
    buf_init(&at, 64);
    time_format(&at, undo_ms, false);
    if (!knows_writer(s->store) || (store_is_shared(s->store) && undo_ms < loop_wall_ms(s->loop)))
        problems_note(p,
                      "revision %lld is not confirmed, and waits for a writer: it stays in effect "
                      "until there is one, which undoes it if %.*s has passed",
                      revision, STR_ARG(buf_str(&at)));
    else
        problems_note(p,
                      "revision %lld awaits confirmation and is undone at %.*s; other changes are "
                      "refused until then, unless they take access away: weft confirm %lld, or "
                      "weft revert %lld",
                      revision, STR_ARG(buf_str(&at)), revision, revision);
    buf_done(&at);
}

static bool claims_short_name(const struct service *s)
{
    return !s->yields_name && !str_eq(s->name, s->fqdn) &&
           (s->export_to.n == 0 || str_eq(s->export_to, STR("*")));
}

static void find_ambiguous_names(const struct catalog *c, struct map *first, struct map *second)
{
    for (size_t i = 0; i < c->service_count; i++) {
        struct service *s = c->services[i];

        if (claims_short_name(s))
            map_put(map_get(first, s->name) ? second : first, s->name, s);
    }
}

/* Equal names in several namespaces are allowed, so this is a note. */
static void note_ambiguous_names(const struct server_state *s, struct problems *p)
{
    struct map first = {0}, second = {0};
    const struct map_entry *e;
    size_t shown = 0;

    find_ambiguous_names(publish_catalog(s->publish), &first, &second);
    for (size_t i = 0; shown < AMBIGUOUS_NAMES_SHOWN && (e = map_each(&second, &i)); shown++) {
        const struct service *a = map_get(&first, e->key), *b = e->value;

        problems_note(p,
                      "%.*s.mesh is ambiguous, and resolves only in namespaces that have such a "
                      "service, such as %.*s and %.*s: call it as %.*s.NAMESPACE, or limit the "
                      "exportTo of all but one",
                      STR_ARG(e->key), STR_ARG(a->ns), STR_ARG(b->ns), STR_ARG(e->key));
    }
    if (second.count > shown)
        problems_note(p, "%zu more names NAME.mesh are ambiguous: see weft get services",
                      second.count - shown);
    map_done(&second);
    map_done(&first);
}

void server_problems(const struct api *api, const struct map *elsewhere, struct problems *p)
{
    storage_problems(api->storage, p);
    peers_problems(api->server->peers, p);
    expiries_problems(api->server, p);
    daily_backup_problems(api->daily_backup, p);
    check_own_certificate(api->server, p);
    check_releases(api->server, p);
    route_problems(publish_catalog(api->server->publish), p);
    role_problems(publish_catalog(api->server->publish), p);
    unsafe_documents_problems(api->unsafe_documents, p);
    SERVER_MODULES_CALL(problems, api, elsewhere, p);
    presence_add_notes(api->server->presences, p);
    removed_hosts_add_note(api->server, p);
    note_shared_account(api->server, p);
    note_changed_settings(api->server, p);
    note_unconfirmed(api->server, p);
    note_ambiguous_names(api->server, p);
    problems_add_raised(p);
}
