/* Which services count as covered, through sessions, restarts and crashes. */
#include "cmd/agent/state/coverage.h"

#include <unistd.h>

#include "cmd/agent/disk/state_file.h"
#include "mesh/os/file.h"
#include "test/test.h"

static struct label v1 = {{"version", 7}, {"v1", 2}}, v2 = {{"version", 7}, {"v2", 2}};

struct host {
    struct agent_state state;
    struct local_service web;
    struct coverage *coverage;
    char dir[32], file[PATH_MAX];
};

static void ignore_event(struct agent *a, enum agent_event event)
{
    (void)a;
    (void)event;
}

static bool is_at_sshd(struct agent *a, const struct local_service *s)
{
    (void)a;
    return s->port == 2222;
}

static void start_session(struct host *h)
{
    coverage_on_hello(h->coverage);
    coverage_on_refusals(h->coverage);
    (void)coverage_confirm(h->coverage);
    coverage_update(h->coverage);
}

/* The host has the rules for web with the label v1. */
static void host_init(struct host *h)
{
    static const struct agent_hooks hooks = {.notify = ignore_event};
    struct err err;

    *h = (struct host){
        .web = {.ns = STR("default"), .name = STR("web"), .port = 80, .labels = {&v1, 1}},
        .dir = "/tmp/weft-coverage-XXXXXX"};
    CHECK(mkdtemp(h->dir) != NULL);
    h->state.hooks = &hooks;
    h->state.loop = loop_new(&err);
    h->state.files = state_dir_new(h->dir);
    h->state.local.services = &h->web;
    h->state.local.service_count = 1;
    h->state.snapshot = (struct snapshot *)h; /* it is only compared with NULL */
    map_init(&h->state.refused);
    state_file_path(h->state.files, "covered.json", h->file);
    h->coverage = coverage_new(&h->state, is_at_sshd);
    CHECK_INT(coverage_status(h->coverage, &h->web), COVERAGE_AWAITED);
    start_session(h);
    CHECK_INT(coverage_status(h->coverage, &h->web), COVERAGE_KNOWN);
}

static void host_done(struct host *h)
{
    coverage_free(h->coverage);
    state_dir_free(h->state.files);
    loop_free(h->state.loop);
    map_done(&h->state.refused);
    unlink(h->file);
    CHECK_INT(rmdir(h->dir), 0);
}

static bool is_known(const struct host *h)
{
    return coverage_status(h->coverage, &h->web) == COVERAGE_KNOWN;
}

static bool is_known_after_restart(struct host *h, struct label *label)
{
    struct coverage *next = coverage_new(&h->state, is_at_sshd);
    struct local_service web = h->web;
    bool is;

    web.labels.items = label;
    (void)coverage_begin_load(next);
    coverage_end_load(next);
    is = coverage_status(next, &web) == COVERAGE_KNOWN;
    coverage_free(next);
    return is;
}

TEST(a_relabelled_service_keeps_its_former_labels_until_its_rules_arrive)
{
    struct local_service compiled;
    struct arena a;
    struct host h;

    host_init(&h);
    arena_init(&a);
    h.web.labels.items = &v2;
    coverage_update(h.coverage);
    CHECK(!is_known(&h) && coverage_needs_session(h.coverage));
    CHECK(!coverage_confirm(h.coverage)); /* a commit of the old session */
    compiled = h.web;
    coverage_mark(h.coverage, &compiled, &a);
    CHECK(!compiled.lacks_rules && str_eq(compiled.labels.items[0].value, v1.value));
    coverage_on_failure(h.coverage);
    compiled = h.web;
    coverage_mark(h.coverage, &compiled, &a);
    CHECK(!compiled.lacks_rules && coverage_of_port(h.coverage, &h.web) == COVERAGE_KNOWN);
    compiled.name = STR("new");
    coverage_mark(h.coverage, &compiled, &a);
    CHECK(compiled.lacks_rules && coverage_of_port(h.coverage, &compiled) != COVERAGE_KNOWN);
    start_session(&h);
    CHECK(is_known(&h) && !coverage_needs_session(h.coverage));
    coverage_revert(h.coverage); /* the commit could not be compiled */
    CHECK(!is_known(&h));
    arena_done(&a);
    host_done(&h);
}

TEST(a_service_that_the_server_did_not_have_for_a_while_needs_a_new_session)
{
    enum { REMOVED, AT_SSHD, REFUSED, CAUSES };

    for (int cause = 0; cause < CAUSES; cause++) {
        struct host h;

        host_init(&h);
        h.state.local.service_count = cause != REMOVED;
        h.web.port = cause == AT_SSHD ? 2222 : 80;
        if (cause == REFUSED)
            map_put(&h.state.refused, STR("default/web"), &h);
        CHECK(!coverage_needs_session(h.coverage));
        coverage_on_register(h.coverage);
        coverage_on_refusals(h.coverage);
        h.state.local.service_count = 1;
        h.web.port = 80;
        map_done(&h.state.refused);
        map_init(&h.state.refused);
        CHECK(!is_known(&h) && coverage_needs_session(h.coverage));
        start_session(&h);
        CHECK(is_known(&h));
        host_done(&h);
    }
}

TEST(the_file_never_claims_more_than_either_configuration_covers)
{
    struct host h;
    struct err err;

    host_init(&h);
    CHECK(is_known_after_restart(&h, &v1)); /* there is no file, as after an upgrade */
    CHECK(!is_known_after_restart(&h, &v2));
    CHECK_INT(coverage_store(h.coverage), 0);
    h.web.labels.items = &v2;
    CHECK(is_known_after_restart(&h, &v1) && !is_known_after_restart(&h, &v2));
    start_session(&h);
    CHECK_INT(coverage_store_common(h.coverage), 0);
    CHECK(!is_known_after_restart(&h, &v1) && !is_known_after_restart(&h, &v2));
    CHECK_INT(coverage_store(h.coverage), 0);
    CHECK(!is_known_after_restart(&h, &v1) && is_known_after_restart(&h, &v2));
    CHECK_INT(file_write(h.file, STR("[{"), 0600, &err), 0);
    CHECK(!is_known_after_restart(&h, &v2));
    host_done(&h);
}
