/* A server is asked first, so that nothing changes if none answers. The state is deleted last, so
 * that an interrupted command can be repeated. */
#include "cmd/host/leave.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "cmd/agent/certs/recovery.h"
#include "cmd/agent/certs/user_folder.h"
#include "cmd/agent/config/services.h"
#include "cmd/agent/config/settings.h"
#include "cmd/agent/disk/state_file.h"
#include "cmd/agent/state/default_caller.h"
#include "cmd/cli/module.h"
#include "cmd/cli/output.h"
#include "cmd/cli/screen.h"
#include "cmd/cli/unit.h"
#include "cmd/host/install/installation_files.h"
#include "cmd/host/leave_question.h"
#include "cmd/host/member_call.h"
#include "mesh/base/limits.h"
#include "mesh/format/json.h"
#include "mesh/os/file.h"
#include "mesh/os/owner.h"
#include "mesh/os/spawn.h"
#include "pki/key.h"
#include "proxy/rpc/fetch.h"

#define UNIT    "weft-agent"
#define STOP_MS 60000
#define POLL_US 50000

enum membership { MEMBER_NONE, MEMBER_ACTIVE, MEMBER_UNKNOWN };

struct leave {
    const struct args *args;
    const char *state_dir, *agent_dir;
    struct arena arena;
    struct agent_member member;
    struct member_caller caller;
    enum membership membership; /* at the server */
    const struct node *counts;  /* the agent's; or NULL */
    struct node *answer;        /* of the server to the last request to leave; or NULL */
};

/* ---- the server ---- */

/* The key alone is enough, so this works after the host's certificate has expired. */
static int ask_membership(struct leave *l, struct err *err)
{
    struct key *key = key_load(arena_printf(&l->arena, "%s/host.key", l->agent_dir).p, err);
    char *pem = arena_alloc(&l->arena, KEY_PEM_MAX);
    struct state_dir *files = state_dir_new(l->agent_dir);
    struct node *answer = NULL;
    struct buf text;
    int rc = -1;

    buf_init(&text, LIMIT_APPLY_BYTES);
    if (!key || file_read(arena_printf(&l->arena, "%s/roots.pem", l->agent_dir).p, &text, err))
        goto out;
    l->caller =
        (struct member_caller){.member = &l->member, .roots = arena_str(&l->arena, buf_str(&text))};
    learned_servers_load(files, l->member.host_id, &l->caller.learned);
    buf_clear(&text);
    if (recovery_write_request(str_from(l->member.host_id), key, &text, err))
        goto out;
    rc = member_call(&l->caller, "/v1/agent/recover", buf_str(&text), &l->arena, &answer, err);
    if (rc == 0) {
        l->membership = MEMBER_ACTIVE;
        l->caller.chain = node_text(answer, "certificate");
        l->caller.key = (struct str){pem, key_pem(key, pem)};
    } else if (l->caller.status == 403) {
        rc = 0; /* it was removed or ejected */
    }
out:
    buf_done(&text);
    state_dir_free(files);
    key_free(key);
    return rc;
}

static int call_leave(struct leave *l, const char *path, struct str body, struct err *err)
{
    return member_call(&l->caller, path, body, &l->arena, &l->answer, err);
}

static int preview(struct leave *l, struct err *err)
{
    l->counts = leave_question_counts(l->args, &l->arena);
    return call_leave(l, "/v1/agent/leave?dryRun", leave_question_body(l->counts, &l->arena), err);
}

static int check_server(struct leave *l, struct err *err)
{
    if (ask_membership(l, err) == 0 && (l->membership == MEMBER_NONE || preview(l, err) == 0))
        return 0;
    l->membership = MEMBER_UNKNOWN;
    return args_has(l->args, "force")
               ? 0
               : err_wrap(err, "nothing was changed; --force leaves without the server");
}

/* ---- the agent ---- */

static bool has_ended(uint64_t pid, struct arena *a)
{
    struct err absent;
    struct buf status;
    size_t at;
    bool has;

    buf_init(&status, LIMIT_API_BODY_BYTES);
    has = file_read(arena_printf(a, "/proc/%llu/status", (unsigned long long)pid).p, &status,
                    &absent) ||
          str_find(buf_str(&status), STR("\nState:\tZ"), &at);
    buf_done(&status);
    return has;
}

/* One that was started by hand, or by another supervisor. */
static int stop_process(struct leave *l, struct err *err)
{
    const struct fetch_request r = {
        .server = {.unix_path = args_path(l->args, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH)},
        .method = STR("POST"),
        .path = STR("/stop"),
        .host = STR("weft"),
        .answer_max = LIMIT_API_BODY_BYTES,
        .timeout_ms = STOP_MS};
    const int64_t end_ms = screen_now_ms() + STOP_MS;
    unsigned status = 0;
    struct buf answer;
    uint64_t pid = 0;
    int rc;

    buf_init(&answer, LIMIT_API_BODY_BYTES);
    if (fetch_wait(&r, &status, &answer, err))
        rc = err->code == ERR_DENIED ? -1 : 0; /* else none runs */
    else if (status != 200 || !str_uint(buf_str(&answer), 1, INT32_MAX, &pid))
        rc = err_set(err, ERR_CONFLICT, "the agent refuses to stop (%u): stop it, and repeat",
                     status);
    else
        rc = 0;
    buf_done(&answer);
    while (rc == 0 && pid && !has_ended(pid, &l->arena)) {
        if (screen_now_ms() > end_ms)
            return err_set(err, ERR_CONFLICT, "the agent still runs: stop it, and repeat");
        (void)usleep(POLL_US); /* a signal only shortens it */
    }
    return rc;
}

static int run_self(const char *const *argv, struct err *err)
{
    struct spawn s = spawn_command(argv);
    int status;

    s.out = SPAWN_NULL;
    if (spawn_run(&s, STOP_MS, NULL, NULL, &status, err))
        return -1;
    return status == 0 ? 0
                       : err_set(err, ERR_CONFLICT,
                                 "weft %s %s has failed; remove the cause, and repeat weft leave",
                                 argv[1], argv[2]);
}

static int stop_agent(struct leave *l, struct err *err)
{
    bool has_unit = strcmp(l->state_dir, STATE_DIR) == 0 && command_start_hint(UNIT, NULL);

    return has_unit && unit_stop(UNIT, err) ? -1 : stop_process(l, err);
}

/* An agent that another user runs without privileges has made no rules. */
static int remove_rules(const struct leave *l, struct err *err)
{
    const char *const release[] = {SPAWN_SELF,    "agent",      "release", "--all",
                                   "--state-dir", l->state_dir, NULL};
    const char *const resolved[] = {SPAWN_SELF, "agent", "resolved", "--remove", NULL};
    const char *const setup[] = {SPAWN_SELF, "agent", "setup", "--remove", NULL};

    if (geteuid() != 0)
        return 0;
    if (run_self(release, err) || run_self(resolved, err))
        return -1;
    /* With another state folder, these files are those of the host's own agent. */
    return strcmp(l->state_dir, STATE_DIR) == 0 ? run_self(setup, err) : 0;
}

/* ---- the command ---- */

/* Which of several services the host calls as cannot be told from their files. */
static bool has_choice_of_caller(const char *path, struct arena *a)
{
    const struct node *declared = NULL;
    struct node *root = NULL;
    struct err unusable;
    struct buf text;

    buf_init(&text, LIMIT_API_BODY_BYTES);
    if (!file_read(path, &text, &unusable) &&
        !json_read(arena_str(a, buf_str(&text)), a, &root, &unusable))
        declared = node_get(root, STR("declared"));
    buf_done(&text);
    return declared && declared->count > 1 && node_text(root, "service").n > 0;
}

/* What `weft service add` has written is configuration, and stays like services.d. So does the
 * identity that the host has taken from one of its services. */
static int delete_all_but_services(const struct leave *l, struct err *err)
{
    DIR *folder = opendir(l->agent_dir);
    struct arena a;
    int rc = 0;

    if (!folder)
        return errno == ENOENT ? 0 : err_errno(err, ERR_IO, "%s", l->agent_dir);
    arena_init(&a);
    for (const struct dirent *e; rc == 0 && (e = readdir(folder));) {
        const char *path = arena_printf(&a, "%s/%s", l->agent_dir, e->d_name).p;

        if (strcmp(e->d_name, DEFAULT_CALLER_FILE) == 0 && has_choice_of_caller(path, &a))
            continue;
        if (strcmp(e->d_name, SERVICES_ADDED) == 0)
            (void)rmdir(path); /* if it is empty */
        else if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0)
            rc = installation_remove_tree(path, err);
    }
    (void)closedir(folder);
    arena_done(&a);
    return rc;
}

/* Delete the tokens and keys that the agent has given to the users of services. */
static int delete_credentials(const struct leave *l, struct err *err)
{
    const char *socket = args_path(l->args, "socket", "WEFT_AGENT_SOCKET", SOCKET_PATH);
    struct arena a;
    int rc = 0;

    arena_init(&a);
    for (const struct cli_module *const *m = cli_modules; *m && rc == 0; m++) {
        if ((*m)->credentials_folder)
            rc = file_remove_tree(user_folder_beside(socket, (*m)->credentials_folder, &a), err);
    }
    arena_done(&a);
    return rc;
}

static int delete_state(const struct leave *l, struct err *err)
{
    const struct owner owner = owner_of_agent(l->state_dir);
    struct err later;
    int rc;

    if (owner_become(&owner, err))
        return -1;
    rc = delete_all_but_services(l, err);
    if (rc == 0 && delete_credentials(l, &later))
        fprintf(stderr, "weft: warning: %s\n", later.text);
    if (owner_return(&owner, rc ? &later : err))
        return -1;
    (void)rmdir(l->agent_dir); /* if it is empty; the folder above may be the server's */
    return rc;
}

static int leave(struct leave *l, struct err *err)
{
    if (agent_member_read(l->agent_dir, &l->member, err)) {
        if (err->code == ERR_MISSING && file_is_absent(l->agent_dir))
            return 0;
        if (err->code != ERR_MISSING && (err->code == ERR_DENIED || !args_has(l->args, "force")))
            return -1;
    } else if (check_server(l, err) ||
               leave_question_ask(l->args, l->answer, l->counts, &l->arena, err)) {
        return -1;
    }
    if (stop_agent(l, err))
        return -1;
    if (l->membership == MEMBER_ACTIVE && call_leave(l, "/v1/agent/leave", STR_NONE, err))
        return err_wrap(err, "the agent has stopped, but the host is still a member; repeat");
    return remove_rules(l, err) ? -1 : delete_state(l, err);
}

static void report(const struct leave *l)
{
    if (output_is_json(l->args)) {
        struct output_object o;
        struct json_writer *w = output_begin(&o);

        json_str_if(w, "name", str_from(l->member.name));
        json_bool(w, "wasMember", l->member.name != NULL);
        json_bool(w, "removed", l->membership != MEMBER_UNKNOWN);
        output_end(&o);
    } else if (!l->member.name) {
        printf("this host is no member of a mesh\n");
    } else {
        output_text("host %s has left the mesh: its agent is stopped, its rules and keys are "
                    "deleted, and no policy protects its ports any more\n",
                    l->member.name);
    }
    if (l->membership == MEMBER_UNKNOWN)
        fprintf(stderr, "weft: warning: the server was not told; run there: weft host remove %s\n",
                l->member.name);
}

int leave_run(const struct args *a)
{
    struct leave l = {.args = a,
                      .state_dir = args_path(a, "state-dir", "WEFT_STATE_DIR", STATE_DIR)};
    struct err err;
    int code = EXIT_DONE;

    arena_init(&l.arena);
    l.agent_dir = arena_printf(&l.arena, "%s/agent", l.state_dir).p;
    if (leave(&l, &err))
        code = command_failed(&err);
    else
        report(&l);
    agent_member_done(&l.member);
    arena_done(&l.arena);
    return code;
}
