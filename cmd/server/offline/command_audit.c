#include "cmd/server/offline/command_audit.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cmd/server/state/audit_spool.h"
#include "mesh/base/buf.h"
#include "mesh/base/clock.h"
#include "mesh/base/limits.h"
#include "mesh/os/account.h"
#include "mesh/os/owner.h"
#include "proxy/rpc/fetch.h"

#define ASK_MS 5000

/* In the form that the server gives to a caller on its socket. */
static struct str describe_user(struct arena *a)
{
    struct str sudo = str_sub(str_from(getenv("SUDO_USER")), 0, 64);
    struct account account;
    struct err err;

    return arena_printf(a, "uid %u (%s) pid %d%s%.*s", (unsigned)getuid(),
                        account_local_uid(getuid(), &account, &err) ? "?" : account.name,
                        (int)getpid(), sudo.n ? ", sudo by " : "", STR_ARG(sudo));
}

static struct str describe_machine(const struct server_settings *s, struct arena *a)
{
    char name[256] = "?";

    (void)gethostname(name, sizeof(name) - 1); /* else it stays unknown */
    return arena_printf(a, "local on %s", s->name ? s->name : name);
}

static int write_as_owner(const char *state_dir, const struct ledger_audit *row, struct err *err)
{
    const struct owner owner = owner_of_folder(state_dir);
    struct err later;
    int rc;

    if (owner_become(&owner, err))
        return -1;
    rc = audit_spool_write(state_dir, row, 1, err);
    return owner_return(&owner, rc ? &later : err) ? -1 : rc;
}

void command_audit_announce(const struct server_settings *s)
{
    const struct fetch_request r = {.server = {.unix_path = server_socket_path(s)},
                                    .method = STR("POST"),
                                    .path = STR("/v1/audit/collect"),
                                    .host = STR("weft"),
                                    .answer_max = LIMIT_API_BODY_BYTES,
                                    .timeout_ms = ASK_MS};
    unsigned status = 0;
    struct buf body;
    struct err err;

    buf_init(&body, LIMIT_API_BODY_BYTES);
    if (fetch_wait(&r, &status, &body, &err) ? err.code != ERR_MISSING : status != 200)
        fprintf(stderr, "weft: the server did not take the row for the audit log, and may do so "
                        "only at its next start\n");
    buf_done(&body);
}

void command_audit(const struct server_settings *s, const char *state_dir, const char *action,
                   struct str object, struct str message)
{
    struct ledger_audit row = {.now_ms = clock_wall_ms(),
                               .action = str_from(action),
                               .object = object,
                               .message = message};
    struct arena a;
    struct err err;

    arena_init(&a);
    row.actor = describe_user(&a);
    row.source = describe_machine(s, &a);
    if (write_as_owner(state_dir, &row, &err))
        fprintf(stderr, "weft: the %s is not recorded in the audit log: %s\n", action, err.text);
    arena_done(&a);
}
