#include "cmd/server/api/routes/level_status.h"

#include "cmd/server/api/call/api_call.h"
#include "cmd/server/api/dispatch/peer_query.h"
#include "cmd/server/peers/peers.h"
#include "cmd/server/publish/publish.h"
#include "cmd/server/session/session.h"
#include "cmd/server/state/mesh_settings.h"
#include "mesh/analysis/level_changes.h"
#include "mesh/base/version.h"
#include "mesh/format/json_writer.h"
#include "mesh/format/node.h"
#include "mesh/os/problems.h"
#include "pki/library.h"
#include "store/records/registry.h"
#include "store/store.h"

#define NAMES_MAX 20u /* of one change */

/* Collect the connected hosts whose agents wait for the level to turn firewall_checks on. */
static void find_unchecked_hosts(const struct api_call *c, struct level_mesh *m, struct arena *a)
{
    struct str *names = ARENA_ARRAY(a, registry_host_count(c->server->registry) + 1, struct str);
    const struct registry_host *h;

    for (size_t i = 0; (h = registry_host_each(c->server->registry, &i));) {
        const struct session *here = session_of(c->server, h->id);
        const struct peer_query_host *elsewhere = peer_query_host(c->peer_query, h->id);

        if (here ? session_lacks_firewall_checks(here)
                 : elsewhere && node_is_true(elsewhere->state, "lacksFirewallChecks"))
            names[m->unchecked_host_count++] = h->name;
    }
    m->unchecked_hosts = names;
}

static bool is_openssl(struct str library)
{
    return str_starts(library, STR("OpenSSL"));
}

/* Collect this server and the connected hosts, if they have the build with OpenSSL. */
static void find_openssl_hosts(const struct api_call *c, struct level_mesh *m, struct arena *a)
{
    struct str *names = ARENA_ARRAY(a, registry_host_count(c->server->registry) + 1, struct str);
    const struct registry_host *h;

    if (is_openssl(str_from(pki_library())))
        names[m->openssl_host_count++] = str_from(c->server->name);
    for (size_t i = 0; (h = registry_host_each(c->server->registry, &i));) {
        const struct session *here = session_of(c->server, h->id);
        const struct peer_query_host *elsewhere = peer_query_host(c->peer_query, h->id);

        if (here ? is_openssl(session_tls_library(here))
                 : elsewhere && is_openssl(node_text(elsewhere->state, "tlsLibrary")))
            names[m->openssl_host_count++] = h->name;
    }
    m->openssl_hosts = names;
}

static void write_change(const struct level_change *change, struct json_writer *w)
{
    json_object(w, NULL);
    json_cstr(w, "behaviour", change->behaviour->name);
    json_cstr(w, "level", compatibility_level_name(change->behaviour->level));
    json_cstr(w, "text", change->behaviour->sentence);
    json_strs(w, "names", change->names, MIN(change->name_count, NAMES_MAX));
    json_uint(w, "count", change->name_count);
    json_end(w);
}

/* Name the servers that would not start with the highest level, as the first step of the remedy. */
static const char *upgrade_step(const struct api_call *c, struct arena *a)
{
    const struct str highest = str_from(compatibility_level_name(LEVEL_HIGHEST));
    const char *names = "";

    for (size_t i = 0; i < peers_count(c->server->peers); i++) {
        const struct peer_server *server = peers_at(c->server->peers, i);
        struct str known = peer_query_highest_level(c->peer_query, server->id);
        bool is_silent = peer_query_silence(c->peer_query, server->id);

        if (server->is_self || (known.n > 0 && version_compare(known, highest) >= 0))
            continue;
        names = arena_printf(a, "%s%.*s%s, ", names, STR_ARG(server->name),
                             is_silent ? " (if it is older; it does not answer)" : "")
                    .p;
    }
    return *names ? arena_printf(a, "first upgrade weft on %sthen ", names).p : "";
}

static struct str remedy(const struct api_call *c, struct arena *a)
{
    const struct server_state *s = c->server;
    const char *highest = compatibility_level_name(LEVEL_HIGHEST);

    if (!store_is_shared(s->store))
        return arena_printf(a, "set compatibility_level = %s in server.ini and restart the server",
                            highest);
    return arena_printf(a,
                        "%sset compatibility_level = %s and settings_serial = %llu in each "
                        "server.ini, and restart the servers one at a time",
                        upgrade_step(c, a), highest,
                        (unsigned long long)mesh_settings_serial(s->store, &s->settings, a) + 1);
}

static void write_higher_level(const struct api_call *c, struct json_writer *w, struct arena *a)
{
    const struct server_state *s = c->server;
    struct level_mesh m = {0};
    struct level_changes changes;
    struct registered *registered;

    m.registered_count = publish_registered(s->publish, a, &registered);
    m.registered = registered;
    m.catalog = publish_catalog(s->publish);
    find_unchecked_hosts(c, &m, a);
    find_openssl_hosts(c, &m, a);
    changes = level_changes_find(&s->settings.compatibility, &m, a);

    json_object(w, "higherLevel");
    json_cstr(w, "level", compatibility_level_name(LEVEL_HIGHEST));
    json_array(w, "changes");
    for (size_t i = 0; i < changes.count; i++)
        write_change(&changes.items[i], w);
    json_end(w);
    json_str(w, "remedy", remedy(c, a));
    json_end(w);
}

/* Write the keys that give other behaviours than the level alone, if there are any. */
static void write_overrides(const struct compatibility *c, struct json_writer *w)
{
    const struct behaviours of_level =
        compatibility_behaviours(&(struct compatibility){.level = c->level});
    size_t count = 0;

    for (enum compatibility_key k = 0; k < COMPATIBILITY_KEYS; k++) {
        if (!c->keys[k].is_set || c->keys[k].is_on == behaviours_have_key(&of_level, k))
            continue;
        if (count++ == 0)
            json_array(w, "levelOverrides");
        json_object(w, NULL);
        json_cstr(w, "key", compatibility_key_name(k));
        json_bool(w, "value", c->keys[k].is_on);
        json_end(w);
    }
    if (count > 0)
        json_end(w);
}

void level_status_write(const struct api_call *c, struct json_writer *w)
{
    enum compatibility_level level = compatibility_level_of(&c->server->settings.compatibility);
    struct arena a;

    json_cstr(w, "compatibilityLevel", compatibility_level_name(level));
    write_overrides(&c->server->settings.compatibility, w);
    if (level >= behaviour_table[BEHAVIOUR_COUNT - 1].level) /* no later level changes anything */
        return;
    arena_init(&a);
    write_higher_level(c, w, &a);
    arena_done(&a);
}

/* Add the note if the version is outdated. A build before a release has the version of the previous
 * one and knows the next level, so this server's own version never is. */
static bool note_if_outdated(const struct server_state *s, const char *role, struct str name,
                             struct str version, struct problems *p)
{
    if (version.n == 0 || version_compare(version, STR(WEFT_VERSION)) >= 0 ||
        !level_is_beyond(&s->settings.compatibility, version))
        return false;
    problems_note(p,
                  "the %s %.*s has version %.*s, which does not apply all of compatibility_level "
                  "and separate_cluster_local: upgrade it",
                  role, STR_ARG(name), STR_ARG(version));
    return true;
}

void level_status_note_outdated(const struct server_state *s, struct problems *p)
{
    for (size_t i = 0; i < peers_count(s->peers); i++) {
        const struct peer_server *server = peers_at(s->peers, i);
        struct peer_status status = {0};

        if (server->is_self)
            sessions_note_oldest(s, &status);
        else if (server->is_reachable)
            status = server->status;
        if (note_if_outdated(s, "server", server->name, server->version, p) ||
            note_if_outdated(s, "host", str_from(status.oldest_agent_host),
                             str_from(status.oldest_agent), p))
            return;
    }
}
