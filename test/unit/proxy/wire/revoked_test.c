/* Keys of ejected hosts are refused in both directions, resumed or not, and open connections know
 * it. */
#include "proxy/wire/revoked.h"
#include "test/unit/fixtures/tls_world.h"

struct revoked_pair {
    struct pki_world w;
    struct creds *web, *db;
    struct tls_tickets *tickets;
    struct tls_context *client, *server;
    struct revoked *revoked;
};

static void init(struct revoked_pair *m)
{
    struct tls_options o = {.peer = TLS_PEER_REQUIRED};
    struct err err = {0};

    pki_world_init(&m->w, "cluster.local");
    m->revoked = o.revoked = revoked_new();
    m->web = pki_world_creds(&m->w, WEB_URI, m->w.now_ms);
    m->db = pki_world_creds(&m->w, DB_URI, m->w.now_ms);
    m->tickets = tls_tickets_new();
    m->client = tls_client_context(m->web, &o, &err);
    m->server = tls_server_context(m->db, m->tickets, &o, &err);
    CHECK(m->client && m->server);
}

static void done(struct revoked_pair *m)
{
    tls_context_unref(m->client);
    tls_context_unref(m->server);
    tls_tickets_unref(m->tickets);
    creds_unref(m->web);
    creds_unref(m->db);
    revoked_unref(m->revoked);
    pki_world_done(&m->w);
}

static void revoke_key(struct revoked_pair *m, const struct creds *whose)
{
    uint8_t pins[3][HASH_BYTES] = {{255}, {0}, {7}};
    struct key_pub pub;

    key_public(creds_key(whose, 0), &pub);
    key_pin(&pub, pins[1]);
    revoked_set(m->revoked, (const uint8_t(*)[HASH_BYTES])pins, COUNT(pins));
    for (size_t i = 0; i < COUNT(pins); i++)
        CHECK(revoked_covers(m->revoked, pins[i], &(struct holder_pins){0}, STR_NONE));
}

static bool shakes(struct revoked_pair *m, const char *key, const char *says)
{
    struct pair p;
    bool good;

    pair_init(&p, m->client, m->server, "", key);
    good = pair_shake(&p);
    if (says)
        CHECK(str_eq(tls_failure(p.client), str_from(says)) ||
              str_eq(tls_failure(p.server), str_from(says)));
    pair_done(&p);
    return good;
}

TEST(a_client_with_a_revoked_key_is_refused_though_it_has_a_ticket)
{
    struct revoked_pair m;

    init(&m);
    CHECK(shakes(&m, "slot", NULL));
    revoke_key(&m, m.web);
    CHECK(!shakes(&m, "slot", "its host was ejected from the mesh"));
    CHECK(!shakes(&m, "", "its host was ejected from the mesh"));
    revoked_set(m.revoked, NULL, 0);
    CHECK(shakes(&m, "", NULL));
    done(&m);
}

TEST(a_server_with_a_revoked_key_is_refused_though_its_session_was_kept)
{
    struct revoked_pair m;

    init(&m);
    CHECK(shakes(&m, "slot", NULL));
    revoke_key(&m, m.db);
    CHECK(!shakes(&m, "slot", "its host was ejected from the mesh"));
    done(&m);
}

TEST(open_sessions_know_that_their_peer_was_revoked)
{
    struct revoked_pair m;
    struct pair p;

    init(&m);
    pair_init(&p, m.client, m.server, "", "");
    CHECK(!tls_peer_is_revoked(p.server));
    CHECK(pair_shake(&p));
    CHECK(!tls_peer_is_revoked(p.server) && !tls_peer_is_revoked(p.client));
    revoke_key(&m, m.web);
    CHECK(tls_peer_is_revoked(p.server));
    CHECK(!tls_peer_is_revoked(p.client));
    CHECK_STR(tls_failure(p.server), "its host was ejected from the mesh");
    pair_done(&p);
    done(&m);
}
