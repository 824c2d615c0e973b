#include "cmd/modules/sites/common/publish_undo.h"

#include "cmd/common/tell.h"
#include "cmd/modules/sites/common/publish_calls.h"
#include "cmd/modules/sites/plan/plan.h"
#include "cmd/operation/change_wait.h"

#define UNDO_TRIES 20u /* while others change the mesh */

static bool is_stored(struct call *call, struct str label, const struct node *documents)
{
    return publish_apply(call, label, documents, "&dryRun") == -1 && change_count(call->root) == 0;
}

/* With `may_apply`, apply the former documents unless somebody has changed the site again. Sets
 * `*restored` also if they are back already. May return CHANGED_MEANWHILE. */
static int try_undo(struct call *call, const struct site_change *c, bool may_apply,
                    int64_t *restored)
{
    int code = publish_fetch(call, "/v1/sites", publish_parameter(call, "named", c->label));
    const struct node *sites = call->root;
    const int64_t latest = (int64_t)node_uint(site_listed(sites, "site", c->label), "revision");
    const struct str message =
        arena_printf(&call->arena, "weft publish %.*s has failed, and is undone",
                     STR_ARG(site_first_host(c->before.site)));

    if (code == -1 && latest > c->revision && is_stored(call, c->label, c->former))
        *restored = latest;
    if (code != -1 || *restored || !may_apply)
        return code;
    if (latest > c->revision || !is_stored(call, c->label, c->documents))
        return EXIT_CONFLICT;
    code = publish_apply(call, c->label, c->former,
                         arena_printf(&call->arena, "&expectRevision=%.*s%s",
                                      STR_ARG(node_text(sites, "revision")),
                                      publish_parameter(call, "message", message))
                             .p);
    *restored = code == -1 ? (int64_t)node_uint(call->root, "revision") : 0;
    return code;
}

static void report_undone(struct call *call, struct str label, int64_t revision)
{
    const struct site_change undo = {.label = label, .revision = revision};
    const bool works = publish_look(call->user, &undo, true, &call->arena).state == SITE_WORKS;

    tell(call->user, TELL_ERROR,
         "the site worked before this change, so revision %lld has undone it%s; --force "
         "keeps such a change",
         (long long)revision, works ? "" : ", but the site does not answer yet");
}

int64_t publish_undo(const struct api_user *user, const struct site_change *c)
{
    int code = CHANGED_MEANWHILE;
    const char *kept = c->kept;
    struct site_look seen;
    int64_t restored = 0;
    struct call call;

    call_init_for(&call, user);
    seen = publish_look(user, c, false, &call.arena);
    for (unsigned i = 0; code == CHANGED_MEANWHILE && i < UNDO_TRIES; i++)
        code = try_undo(&call, c, seen.state == SITE_FAILS && !kept, &restored);
    if (seen.state == SITE_WORKS)
        publish_confirm(&call, c);
    if (!kept)
        kept = code == EXIT_CONFLICT ? "because the site has been changed again"
                                     : "because the server has not undone it";
    if (restored)
        report_undone(&call, c->label, restored);
    else if (seen.state == SITE_FAILS && code == EXIT_CONFLICT)
        tell(user, TELL_ERROR,
             "the site worked before this change, which stays %s; see weft history", kept);
    else if (seen.state == SITE_FAILS)
        tell(
            user, TELL_ERROR,
            "the site worked before this change, which stays %s; to take it back: weft revert %lld",
            kept, (long long)c->revision);
    else if (seen.state == SITE_UNKNOWN)
        tell(user, TELL_ERROR,
             "whether the site works with this change could not be checked%s; to take it back: "
             "weft revert %lld",
             c->is_watched ? " yet, so the server goes on with that" : "", (long long)c->revision);
    (void)call_done(&call, 0);
    return restored;
}
