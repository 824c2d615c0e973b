/* Extensions on the way of requests: extension.h. They act before a route is looked
 * for, since what they edit may choose another one. */
#include "cmd/modules/extensions/proxy/extension.h"

#include "cmd/modules/extensions/proxy/extension_wasm.h"
#include "cmd/modules/extensions/proxy/lua/lua.h"
#include "proxy/auth/path.h"
#include "proxy/worker/worker.h"

static const struct extension_engine *engine_of(enum extension_kind kind)
{
    static const struct extension_engine *const engines[] = {
        [EXTENSION_LUA] = &lua_engine, [EXTENSION_WASM] = &extension_wasm};

    return engines[kind];
}

struct extension_state {
    struct extension_run *run;
    struct str path; /* before it could be edited */
};

/* Normalize a path that the extension has changed. Returns false if it is invalid. */
static bool normalize_path(struct filter_run *r)
{
    const struct extension_state *state = (void *)r->state;
    struct filter_chain *c = r->chain;
    struct str path = c->head->path;

    if (path.p == state->path.p && path.n == state->path.n)
        return true;
    return str_starts(path, STR("/")) &&
           path_normalise(snapshot_path_mode(c->snap->root, c->info->listener->kind), path,
                          c->info->arena, &c->head->path);
}

static enum filter_verdict resume(struct filter_run *r, struct filter_answer *answer)
{
    const struct extension_state *state = (void *)r->state;
    enum filter_verdict v = extension_head_verdict(state->run, answer);

    if (v != FILTER_CONTINUE || normalize_path(r))
        return v;
    filter_refusal(r, OUTCOME_BAD_PATH, outcome_status(OUTCOME_BAD_PATH), -1, answer);
    return FILTER_REPLY;
}

static enum filter_verdict begin(struct filter_run *r, struct filter_answer *answer)
{
    const struct extension *e = r->instance->config;
    struct extension_state *state = (void *)r->state;

    state->path = filter_edit(r)->path;
    state->run = extension_begin(r, e, engine_of(e->kind));
    return resume(r, answer);
}

/* As in Envoy, a script sees the reply of an earlier filter, and a module does not. */
static void skip(struct filter_run *r)
{
    const struct extension *e = r->instance->config;
    struct extension_state *state = (void *)r->state;

    if (e->kind == EXTENSION_LUA)
        state->run = extension_begin_at_response(r, e, engine_of(e->kind));
}

static void on_end(struct filter_run *r)
{
    const struct extension_state *state = (void *)r->state;

    if (state->run)
        extension_end(state->run);
}

const struct filter extension_filter = {.name = "extension",
                                        .state_bytes = sizeof(struct extension_state),
                                        .before_routing = true,
                                        .begin = begin,
                                        .resume = resume,
                                        .skip = skip,
                                        .end = on_end};
