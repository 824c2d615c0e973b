/* When an agent asks for certificates while no server answers. */
#include "cmd/agent/certs/certs.h"

#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/state.h"
#include "cmd/agent/state/uplink.h"
#include "mesh/base/backoff.h"
#include "mesh/os/log.h"
#include "pki/lifetime.h"
#include "proxy/proxy.h"
#include "test/unit/fixtures/pki_world.h"

#define HOST_ID "01ARZ3NDEKTSV4RRFFQ69G5FAV"
#define STEP_MS 250

struct host {
    struct pki_world pki;
    struct agent_state state;
    struct uplink uplink;
    struct certs *certs;
    struct arena arena;
    char dir[32];
    int64_t end_ms, asked_ms; /* on the wall clock: of its certificate, and the last request */
    unsigned requests;
};

static struct fetch *fail_call(struct uplink *u, bool with_certificate, const char *method,
                               const char *path, struct str body, fetch_fn *done, void *arg)
{
    struct host *h = CONTAINER(u, struct host, uplink);

    (void)with_certificate, (void)method, (void)path, (void)body, (void)done, (void)arg;
    h->asked_ms = loop_wall_ms(h->state.loop);
    h->requests++;
    return NULL;
}

/* Save a certificate as the agent's file of that name. */
static void certify(struct host *h, const char *name, const char *uri, int64_t lifetime_ms)
{
    struct ca_leaf leaf = {.uri = str_from(uri), .lifetime_ms = lifetime_ms};
    struct key *key = key_new();
    struct cert_info info;
    struct buf chain;
    struct err err;

    buf_init(&chain, 1 << 16);
    key_public(key, &leaf.key);
    CHECK_INT(ca_sign(h->pki.ca, &leaf, loop_wall_ms(h->state.loop), &chain, &info, &err), 0);
    CHECK_INT(key_save(key, arena_printf(&h->arena, "%s/%s.key", h->dir, name).p, &err), 0);
    CHECK_INT(file_write(arena_printf(&h->arena, "%s/%s.crt", h->dir, name).p, buf_str(&chain),
                         0600, &err),
              0);
    h->end_ms = info.not_after_ms;
    buf_done(&chain);
    key_free(key);
}

static void host_open(struct host *h, int64_t lifetime_ms)
{
    static char id[] = HOST_ID, domain[] = "cluster.local";
    struct err err;

    *h = (struct host){.dir = "/tmp/weft-certs-XXXXXX", .uplink.call = fail_call};
    CHECK(mkdtemp(h->dir) != NULL);
    log_level = LOG_ERROR;
    arena_init(&h->arena);
    pki_world_init(&h->pki, domain);
    h->state.loop = loop_new(&err);
    h->state.uplink = &h->uplink;
    h->state.settings.state_dir = h->dir;
    h->state.member = (struct agent_member){.host_id = id, .trust_domain = domain};
    h->state.self.identity = STR("spiffe://cluster.local/ns/default/sa/host-a");
    h->state.proxy = proxy_new(
        &(struct proxy_options){.control = h->state.loop, .workers = 1, .access_log_fd = -1}, &err);
    certify(h, "callers", h->state.self.identity.p, lifetime_ms);
    certify(h, "host", "spiffe://cluster.local/weft/host/" HOST_ID, lifetime_ms);
    CHECK_INT(file_write(arena_printf(&h->arena, "%s/roots.pem", h->dir).p, ca_roots_pem(h->pki.ca),
                         0600, &err),
              0);
    h->state.files = state_dir_new(h->dir);
    h->certs = certs_new(&h->state, &err);
    CHECK(h->certs != NULL);
}

static void host_close(struct host *h)
{
    certs_free(h->certs);
    state_dir_free(h->state.files);
    proxy_free(h->state.proxy);
    loop_free(h->state.loop);
    pki_world_remove(h->dir);
    pki_world_done(&h->pki);
    arena_done(&h->arena);
}

static int64_t pass(struct host *h, int64_t ms)
{
    loop_advance(h->state.loop, ms);
    loop_turn(h->state.loop, 0);
    return loop_wall_ms(h->state.loop);
}

/* The pauses have grown to their longest by the time that the certificates end. */
TEST(once_calls_fail_no_pause_is_long_whatever_the_lifetime_and_the_outage)
{
    for (int64_t lifetime_ms = 60000; lifetime_ms < 60 * 24 * HOUR_MS;
         lifetime_ms = lifetime_ms * 23 / 4) {
        struct host h;
        int64_t now_ms;

        host_open(&h, lifetime_ms);
        now_ms = pass(&h, 0);
        while (now_ms < h.end_ms)
            now_ms = pass(&h, MAX((h.end_ms - now_ms) / 8, STEP_MS));
        for (int64_t outage_ms = 0; outage_ms < 400 * 24 * HOUR_MS;
             outage_ms = 50 * outage_ms + 1000) {
            int64_t from_ms = outage_ms ? pass(&h, outage_ms) : h.end_ms;

            while ((now_ms = pass(&h, STEP_MS)) < from_ms + 25000)
                CHECK(now_ms - MAX(h.asked_ms, from_ms) <= BACKOFF_OUTAGE_MS);
        }
        host_close(&h);
    }
}

TEST(while_the_certificates_are_valid_the_pauses_still_grow)
{
    struct host h;

    host_open(&h, 72 * HOUR_MS);
    (void)pass(&h, 13 * HOUR_MS);
    for (int64_t ms = 0; ms < HOUR_MS; ms += 1000)
        (void)pass(&h, 1000);
    CHECK(h.requests > 5 && h.requests < 25);
    host_close(&h);
}
