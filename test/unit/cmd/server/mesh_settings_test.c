#include "cmd/server/state/mesh_settings.h"

#include "store/records/ledger.h"
#include "store/records/revision.h"
#include "store/records/row.h"
#include "test/unit/fixtures/store_world.h"

#define LEVEL_0_8                                                                                  \
    "\"compatibility_level\":\"0.8\",\"harden_gateways\":\"true\",\"direct_grpc\":\"true\","       \
    "\"resilient_defaults\":\"true\",\"separate_cluster_local\":\"true\","

static struct str stored(struct world *w)
{
    struct store_kv kv;

    CHECK_INT(store_get(w->store, STR(MESH_SETTINGS_ROW), &w->arena, &kv, &w->err), 0);
    return kv.value;
}

static void replace_level(struct world *w, const char *members)
{
    const struct str row = stored(w);
    struct store_txn t;
    size_t at;

    CHECK(str_find(row, STR(LEVEL_0_8), &at));
    store_txn_init(&t);
    store_txn_put(&t, STR(MESH_SETTINGS_ROW),
                  arena_printf(&w->arena, "%.*s%s%.*s", (int)at, row.p, members,
                               STR_ARG(str_sub(row, at + strlen(LEVEL_0_8), row.n))));
    CHECK_INT(row_commit(w->store, &t, "changed", &w->err), 0);
    store_txn_done(&t);
}

TEST(a_stored_level_stops_no_server_and_stays_until_it_is_raised)
{
    static const struct {
        const char *members;
        bool is_other;
    } rows[] = {
        {LEVEL_0_8, false},
        {"\"compatibility_level\":\"0.7\",", false},
        {"\"compatibility_level\":\"0.6\",", true},
        {"\"compatibility_level\":\"0.8\",\"direct_grpc\":\"false\",", true},
        {"", true},
    };

    for (size_t i = 0; i < COUNT(rows); i++) {
        struct world w = world_open();
        const struct server_settings s = {.state_dir = w.dir,
                                          .trust_domain = "cluster.local",
                                          .domain = "cluster.local",
                                          .root_namespace = "istio-system"};
        struct str proposal, first, older;

        CHECK_INT(mesh_settings_open(w.store, &s, &w.arena, &proposal, &w.err), 0);
        first = stored(&w);
        replace_level(&w, rows[i].members);
        older = stored(&w);
        CHECK_INT(mesh_settings_compare(w.store, &s, &w.arena, &w.err), 0);
        CHECK_INT(mesh_settings_open(w.store, &s, &w.arena, &proposal, &w.err), 0);
        CHECK(str_eq(stored(&w), older));
        CHECK_INT(mesh_settings_has_other_level(w.store, &w.arena), rows[i].is_other);
        CHECK_INT(mesh_settings_raise_level(w.store, 1, &w.arena, &w.err), 0);
        CHECK(str_eq(stored(&w), first));
        world_close(&w);
    }
}

static void store_document(struct world *w, struct revisions *r, const char *kind, const char *ns)
{
    const struct revision_change c = {.kind = str_from(kind),
                                      .ns = str_from(ns),
                                      .name = STR("default"),
                                      .object = STR("{}"),
                                      .source = STR("{}")};
    const struct ledger_audit audit = {.now_ms = 1, .action = STR("apply")};
    int64_t revision;

    CHECK_INT(revision_commit(r, &c, 1, revision_current(r), &audit, &revision, NULL, &w->err), 0);
}

TEST(the_root_namespace_changes_only_if_no_document_is_left_behind)
{
    struct world w = world_open();
    struct revisions *r = revision_open(w.store, &w.err);
    const struct server_settings s = {.state_dir = w.dir, .root_namespace = "first"},
                                 other = {.root_namespace = "second"};
    struct str proposal;

    CHECK_INT(mesh_settings_check_root(w.store, r, &s, &w.arena, &w.err), 0);
    CHECK_INT(mesh_settings_open(w.store, &s, &w.arena, &proposal, &w.err), 0);
    store_document(&w, r, "Gateway", "first");
    CHECK_INT(mesh_settings_check_root(w.store, r, &other, &w.arena, &w.err), 0);
    store_document(&w, r, "PeerAuthentication", "first");
    CHECK_INT(mesh_settings_check_root(w.store, r, &s, &w.arena, &w.err), 0);
    CHECK_INT(mesh_settings_check_root(w.store, r, &other, &w.arena, &w.err), -1);
    store_document(&w, r, "PeerAuthentication", "second");
    CHECK_INT(mesh_settings_check_root(w.store, r, &other, &w.arena, &w.err), 0);
    revision_close(r);
    world_close(&w);
}
