/* A change is one revision or none, and what is committed reaches the log. */
#include "cmd/server/change/change.h"

#include "test/unit/fixtures/server_world.h"

static const struct revision_object *stored(struct server_world *m, const char *name)
{
    return revision_get(m->state.revisions, STR("VirtualService"), STR("default"), str_from(name));
}

static size_t count_events(const struct server_world *m)
{
    size_t n = 0;

    for (uint64_t at = 0; change_log_each(m->parts.api.change_log, &at);)
        n++;
    return n;
}

static const char *two(struct server_world *m, const char *first, const char *second)
{
    return arena_printf(&m->w.arena, "%s%s", first, second).p;
}

TEST(several_documents_become_one_revision_with_its_author)
{
    struct revision_entry entry;
    struct server_world m;

    server_open(&m);
    server_change(&m)->message = STR("first routes");
    CHECK_INT(server_commit(&m, two(&m, server_route_yaml(&m, "a", 200, ""),
                                    server_route_yaml(&m, "b", 200, ""))),
              CHANGE_DONE);
    CHECK_INT(m.result.revision, 1);
    CHECK_INT(m.result.count, 2);
    CHECK_INT(m.result.results[1], REVISION_CREATED);
    WORLD_OK(&m.w, revision_find(m.state.revisions, 1, &m.w.arena, &entry, &m.w.err));
    CHECK_STR(entry.who, "alice");
    CHECK_STR(entry.message, "first routes");
    CHECK_INT(entry.created, 2);
    CHECK_INT(m.state.stats.documents[KIND_VIRTUAL_SERVICE][EVENT_ADD], 2);
    server_close(&m);
}

TEST(one_bad_document_refuses_the_whole_change)
{
    struct server_world m;
    const char *good;

    server_open(&m);
    good = server_route_yaml(&m, "a", 200, "");
    server_change(&m);
    CHECK_INT(server_commit(&m, two(&m, good, server_route_yaml(&m, "b", 7, ""))), CHANGE_INVALID);
    server_change(&m);
    CHECK_INT(server_commit(&m, two(&m, good, good)), CHANGE_INVALID);
    CHECK_INT(revision_current(m.state.revisions), 0);
    CHECK_INT(count_events(&m), 0);
    CHECK_INT(m.state.stats.applies_refused, 2);
    server_close(&m);
}

TEST(a_dry_run_reports_results_and_changes_nothing)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, server_route_yaml(&m, "a", 200, ""));
    server_change(&m)->dry_run = true;
    CHECK_INT(server_commit(&m, server_route_yaml(&m, "a", 404, "")), CHANGE_DONE);
    CHECK_INT(m.result.results[0], REVISION_CHANGED);
    CHECK_INT(revision_current(m.state.revisions), 1);
    CHECK_INT(count_events(&m), 1);
    server_close(&m);
}

TEST(a_change_fails_unless_the_head_is_the_expected_revision)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, server_route_yaml(&m, "a", 200, ""));
    server_change(&m)->expect = 0;
    CHECK_INT(server_commit(&m, server_route_yaml(&m, "b", 200, "")), CHANGE_FAILED);
    CHECK_INT(m.result.err.code, ERR_CONFLICT);
    CHECK(!stored(&m, "b"));
    server_change(&m)->expect = 1;
    CHECK_INT(server_commit(&m, server_route_yaml(&m, "b", 200, "")), CHANGE_DONE);
    server_close(&m);
}

TEST(an_outdated_copy_does_not_undo_a_later_change)
{
    struct server_world m;

    server_open(&m);
    server_apply(&m, server_route_yaml(&m, "a", 200, ""));
    server_apply(&m, server_route_yaml(&m, "a", 404, ""));
    server_change(&m);
    CHECK_INT(server_commit(&m, server_route_yaml(&m, "a", 500, ", resourceVersion: '1'")),
              CHANGE_OUTDATED);
    CHECK(text_has(m.result.conflicts.first->detail, "revision 2 (alice"));
    CHECK(text_has(stored(&m, "a")->object, "404"));
    server_apply(&m, server_route_yaml(&m, "a", 500, ", resourceVersion: '2'"));
    server_apply(&m, server_route_yaml(&m, "a", 501, ", resourceVersion: '4711'"));
    server_close(&m);
}

static void count_commit(void *arg, uint64_t first, uint64_t kinds)
{
    unsigned *commits = arg;

    CHECK_INT(first, *commits);
    CHECK_INT(kinds, 1ull << KIND_VIRTUAL_SERVICE);
    ++*commits;
}

TEST(the_log_has_changes_and_deletions_but_no_repetitions)
{
    const struct change_log_event *e;
    struct server_world m;
    unsigned commits = 0;
    uint64_t at = 1;

    server_open(&m);
    change_log_listen(m.parts.api.change_log, count_commit, &commits);
    server_apply(&m, server_route_yaml(&m, "a", 200, ""));
    server_apply(&m, server_route_yaml(&m, "a", 200, ""));
    CHECK_INT(m.result.results[0], REVISION_UNCHANGED);
    change_add_deletion(server_change(&m),
                        &(struct object_meta){.kind = kind_get(KIND_VIRTUAL_SERVICE),
                                              .ns = STR("default"),
                                              .name = STR("a")});
    CHECK_INT(server_commit(&m, NULL), CHANGE_DONE);
    CHECK(!stored(&m, "a"));
    CHECK_INT(commits, 2);
    e = change_log_each(m.parts.api.change_log, &at);
    CHECK(e && e->is_deletion && e->revision == 2);
    CHECK_STR(
        e->json,
        "{\"kind\":\"VirtualService\",\"metadata\":{\"namespace\":\"default\",\"name\":\"a\"}}");
    CHECK_INT(change_log_last_change(m.parts.api.change_log, KIND_VIRTUAL_SERVICE), 2);
    CHECK_INT(change_log_last_change(m.parts.api.change_log, KIND_GATEWAY), 0);
    server_close(&m);
}

TEST(a_full_log_drops_its_oldest_events_and_raises_its_base)
{
    struct revision_change *changes;
    struct server_world m;
    int64_t revision;
    uint64_t at = 0;

    server_open(&m);
    changes = ARENA_ARRAY(&m.w.arena, CHANGE_LOG_EVENTS + 1, struct revision_change);
    for (size_t i = 0; i <= CHANGE_LOG_EVENTS; i++)
        changes[i] = (struct revision_change){.kind = STR("Gateway"),
                                              .name = arena_printf(&m.w.arena, "g%zu", i),
                                              .object = STR("{}")};
    WORLD_OK(&m.w, revision_commit(m.state.revisions, changes, 1, -1, &m.alice, &revision, NULL,
                                   &m.w.err));
    WORLD_OK(&m.w, revision_commit(m.state.revisions, changes + 1, CHANGE_LOG_EVENTS, -1, &m.alice,
                                   &revision, NULL, &m.w.err));
    CHECK_INT(change_log_base(m.parts.api.change_log), 1);
    CHECK_INT(change_log_each(m.parts.api.change_log, &at)->revision, 2);
    server_close(&m);
}
