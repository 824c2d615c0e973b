/* Going back in time: backups, restores, snapshots and rollbacks. The model keeps the documents
 * that are in force, which lose a restriction only by a command that says so. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "test/sim/callers.h"
#include "test/sim/operations.h"

#define STATE        "/var/lib/weft"
#define BACKUP       "/weft.backup"
#define SNAPSHOT     "/snapshot"
#define STAMP_MS     1100  /* until all connected agents know of a revision */
#define RETURN_MS    16000 /* until agents have connected again, and have reported */
#define REVISIONS    4     /* that are remembered */
#define EXIT_REFUSES 5

enum { RESTORE_OVER, RESTORE_AGREED, RESTORE_LOST };

const char *const restore_words[] = {"over", "agreed", "lost", "lost", NULL};
const char *const rollback_words[] = {"1", "2", "3", NULL};

struct copy {
    bool exists;
    struct model documents;
    unsigned restores, departures, revocations; /* the counts below, when it was made */
};

static struct copy backup, snapshot;
static struct model stored;           /* the server's documents while it is behind */
static unsigned restores, departures; /* how often the server was restored, and went back at all */
static unsigned revocations;          /* removals of hosts, and the agreements that give some up */
static bool lacks_revocation;

static struct {
    long number;
    struct model documents;
} revisions[REVISIONS]; /* the newest first */

static const struct model *server_documents(void)
{
    return model.is_behind ? &stored : &model;
}

static long read_number(const char *command, const char *name)
{
    const char *json = mesh_ask(CONTROL, command), *at = json ? strstr(json, name) : NULL;

    return at ? strtol(at + strlen(name), NULL, 10) : 0;
}

void recovery_note_revision(void)
{
    const long number = read_number("weft history --limit 1 -o json", "\"revision\":");

    if (number == revisions[0].number || number == 0)
        return;
    memmove(&revisions[1], &revisions[0], sizeof(revisions) - sizeof(revisions[0]));
    revisions[0].number = number;
    revisions[0].documents = model;
}

void recovery_note_removal(void)
{
    revocations++;
}

/* ---- copies ---- */

static struct copy make_copy(void)
{
    return (struct copy){true, *server_documents(), restores, departures, revocations};
}

bool make_backup(const struct step *s)
{
    if (model.faults[CONTROL])
        return false;
    if (backup.exists)
        mesh_remove(CONTROL, BACKUP);
    mesh_require(CONTROL, "weft backup " BACKUP);
    backup = make_copy();
    return true;
}

bool make_snapshot(const struct step *s)
{
    report_typed("# a snapshot of control is taken");
    host_copy_folder(hosts[CONTROL], STATE, SNAPSHOT);
    snapshot = make_copy();
    return true;
}

/* ---- the end of a hold ---- */

static bool is_held(void)
{
    const char *answer = mesh_ask(CONTROL, "weft agree --dry-run");

    return answer && !strstr(answer, "is not behind");
}

static void put_in_force(const struct model *documents)
{
    model_take_documents(&model, documents);
    judge_follow();
    judge_await_server();
}

/* Hosts that are away may have newer rules than those that the command gives up. */
static void await_reports(void)
{
    for (enum host_id h = WEB1; h < HOSTS; h++)
        mend_host(&(struct step){.host = h});
    report_typed("# sleep %d", RETURN_MS / 1000);
    thread_sleep(RETURN_MS);
}

static void end_hold(void)
{
    revocations += lacks_revocation;
    lacks_revocation = model.is_behind = false;
    memset(model.lacks_rules, 0, sizeof(model.lacks_rules));
    memset(revisions, 0, sizeof(revisions));
}

bool agree_to_older(const struct step *s)
{
    if (!model.is_behind)
        return false;
    await_reports();
    put_in_force(&stored);
    mesh_require(CONTROL, "weft agree");
    end_hold();
    return true;
}

/* A snapshot from before a restore needs an agreement even then. */
bool apply_missing(const struct step *s)
{
    if (!model.is_behind)
        return false;
    await_reports();
    judge_await_server();
    documents_apply_difference(&stored, &model);
    thread_sleep(STAMP_MS);
    if (is_held() && !model.needs_agreement)
        report_finding("hold-outlasts-documents", "the server has all documents again");
    if (is_held())
        mesh_require(CONTROL, "weft agree");
    end_hold();
    return true;
}

/* Its number passes those of the lost revisions. */
bool change_while_behind(const struct step *s)
{
    struct model next = stored;

    if (!model.is_behind || !mesh_takes_commands(CONTROL) || s->service == DB)
        return false;
    next.services[s->service].uses_unhealthy ^= true;
    if (model_has_documents(&next, &model))
        return false;
    documents_apply_difference(&stored, &next);
    stored = next;
    return true;
}

/* ---- going back ---- */

/* What no agent has heard of, nobody can miss. */
static bool stop_server(const struct copy *from)
{
    if (!from->exists || model.faults[CONTROL] || callers_are_rare())
        return false;
    thread_sleep(judge_is_settled() ? STAMP_MS : RETURN_MS);
    if (!break_host(&(struct step){.host = CONTROL, .choice = BREAK_KILL}))
        return false;
    thread_sleep(100);
    return true;
}

/* Without a loss, the mesh must go on by itself. */
static void start_server(const struct copy *from, bool may_need_agreement)
{
    departures++;
    stored = from->documents;
    model.is_behind = true;
    model.needs_agreement = may_need_agreement || lacks_revocation;
    judge_await_server();
    mend_host(&(struct step){.host = CONTROL});
    if (model_has_documents(&stored, &model))
        apply_missing(NULL);
}

bool reset_server(const struct step *s)
{
    if (!stop_server(&snapshot))
        return false;
    report_typed("# control is reset to its snapshot");
    host_copy_folder(hosts[CONTROL], SNAPSHOT, STATE);
    lacks_revocation |= snapshot.revocations != revocations;
    start_server(&snapshot, snapshot.restores != restores);
    return true;
}

/* Going back over a database that has the later revisions is deliberate. */
static bool is_deliberate(const struct step *s)
{
    return s->choice < RESTORE_LOST && !model.is_behind && backup.departures == departures &&
           (s->choice == RESTORE_AGREED || !model_admits_more(&backup.documents, &model));
}

bool restore_server(const struct step *s)
{
    struct command_result r;

    if (!stop_server(&backup))
        return false;
    if (s->choice >= RESTORE_LOST) {
        report_typed("control# rm -r " STATE "/*");
        host_copy_folder(hosts[CONTROL], "/nothing", STATE);
        lacks_revocation |= backup.revocations != revocations;
    }
    r = mesh_run(CONTROL, text("weft restore " BACKUP "%s",
                               s->choice == RESTORE_AGREED ? " --open-access" : ""));
    if (r.exit_code) {
        if (r.exit_code != EXIT_REFUSES || s->choice != RESTORE_OVER ||
            model_has_documents(&backup.documents, server_documents()))
            report_finding("command-fails", "%s", r.output);
        return mend_host(&(struct step){.host = CONTROL});
    }
    restores++;
    if (is_deliberate(s))
        put_in_force(&backup.documents);
    if (s->choice >= RESTORE_LOST || is_deliberate(s) ||
        (s->choice == RESTORE_OVER && model_admits_more(&backup.documents, &model))) {
        start_server(&backup, false);
        return true;
    }
    /* Whether the hosts follow depends on what the database knew, and either is right. */
    put_in_force(&backup.documents);
    start_server(&backup, true);
    return true;
}

/* ---- rollbacks ---- */

/* Would it let a caller in whom a revision after the first one that it undoes has shut out? */
static bool must_stop(unsigned steps)
{
    const struct model *target = &revisions[steps].documents,
                       *meant = &revisions[steps - 1].documents;

    for (enum service_id a = SHOP; a < APPLICATIONS; a++) {
        const struct instance *x = &model.instances[WEB1][a];

        if (x->is_registered && !model.is_ejected[WEB1] &&
            target->services[x->service].policy == meant->services[x->service].policy &&
            model_allows(target, CALLER_CLIENT, x->service) &&
            !model_allows(&model, CALLER_CLIENT, x->service))
            return true;
    }
    return false;
}

bool roll_back(const struct step *s)
{
    const unsigned steps = s->choice + 1;
    const struct model before = model;
    struct command_result r;

    if (!judge_is_settled())
        return false;
    recovery_note_revision();
    if (revisions[steps].number == 0)
        return false;
    if (!must_stop(steps))
        put_in_force(&revisions[steps].documents);
    r = mesh_run(CONTROL, text("weft rollback %ld --wait", revisions[steps].number));
    if (r.exit_code && steps == 1)
        report_finding("command-fails", "%s", r.output);
    if (r.exit_code)
        put_in_force(&before);
    return true;
}
