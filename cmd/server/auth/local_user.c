#include "cmd/server/auth/local_user.h"

#include <string.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/offload.h"

static const struct {
    const char *name;
    enum role role;
} groups[] = {{"weft-admin", ROLE_ADMIN}, {"weft-view", ROLE_VIEW}}; /* the highest first */

/* What is known of a user. */
struct user_identity {
    enum role role;
    char name[ACCOUNT_NAME_MAX]; /* empty: unknown */
    struct err failure;          /* ERR_NONE: none */
};

/* The thread's. */
struct lookup {
    uint32_t uid;
    struct account_ids process_groups;
    struct user_identity found;
};

/* Kept with the connection. */
struct local_user {
    struct user_identity identity;
    struct offload *lookup; /* NULL: it has ended */
};

static bool is_trusted(int64_t uid)
{
    return uid == 0 || uid == (int64_t)geteuid();
}

static enum role role_by_files(const struct account_ids *process_groups)
{
    for (size_t i = 0; i < COUNT(groups); i++) {
        struct err err; /* the look-up reports it */
        uint32_t gid;

        if (account_local_group(groups[i].name, &gid, &err) == 0 &&
            account_ids_has(process_groups, gid))
            return groups[i].role;
    }
    return ROLE_NONE;
}

static void note_failure(struct user_identity *id, const struct err *err)
{
    if (err->code != ERR_MISSING)
        id->failure = *err;
}

static void look_up(void *data)
{
    struct lookup *l = data;
    struct account_ids account_groups = {0};
    struct account account;
    struct err err;

    if (account_find_uid(l->uid, &account, &err) == 0) {
        memcpy(l->found.name, account.name, sizeof(account.name));
        account_groups = account_find_groups(&account);
    } else {
        note_failure(&l->found, &err);
    }
    for (size_t i = 0; i < COUNT(groups) && l->found.role == ROLE_NONE; i++) {
        uint32_t gid;

        if (account_find_group(groups[i].name, &gid, &err))
            note_failure(&l->found, &err);
        else if (account_ids_has(&l->process_groups, gid) || account_ids_has(&account_groups, gid))
            l->found.role = groups[i].role;
    }
    mem_free(account_groups.items);
}

static void lookup_free(void *data)
{
    struct lookup *l = data;

    mem_free(l->process_groups.items);
    mem_free(l);
}

static void on_looked_up(void *owner, void *data, const struct err *failure)
{
    struct serve_peer *p = owner;
    struct local_user *u = p->user;

    u->lookup = NULL;
    if (failure)
        u->identity.failure = *failure;
    else
        u->identity = ((struct lookup *)data)->found;
    serve_peer_resume(p);
}

static void on_close(struct serve_peer *p)
{
    struct local_user *u = p->user;

    offload_cancel(u->lookup);
    mem_free(u);
}

bool local_user_identify(struct serve_peer *p)
{
    struct account_ids process_groups;
    struct local_user *u;
    struct lookup *l;
    struct account account;
    struct err err;

    if (is_trusted(p->uid))
        return true;
    p->user = u = MEM_NEW(struct local_user);
    p->on_close = on_close;
    if (serve_peer_groups(p, &process_groups, &u->identity.failure))
        return true;
    u->identity.role = role_by_files(&process_groups);
    if (u->identity.role == ROLE_ADMIN && account_local_uid(p->uid, &account, &err) == 0) {
        mem_free(process_groups.items); /* the directory has nothing to add */
        return true;
    }
    l = MEM_NEW(struct lookup);
    l->uid = p->uid;
    l->process_groups = process_groups;
    u->lookup = offload_start(
        p->loop, &(struct offload_job){STR("the user directory"), l, look_up, lookup_free},
        LOCAL_USER_LOOKUP_MS, on_looked_up, p);
    return false;
}

static const struct user_identity *identity_of(const struct serve_request *r)
{
    static const struct user_identity unknown;
    const struct local_user *u = r->local_peer ? r->local_peer->user : NULL;

    return u ? &u->identity : &unknown;
}

enum role local_user_role(const struct serve_request *r)
{
    return is_trusted(r->uid) ? ROLE_ADMIN : identity_of(r)->role;
}

void local_user_name(const struct serve_request *r, char out[ACCOUNT_NAME_MAX])
{
    const char *name = identity_of(r)->name;
    struct account account;
    struct err err;

    if (!*name)
        name = account_local_uid((uint32_t)r->uid, &account, &err) ? "?" : account.name;
    str_fit(out, ACCOUNT_NAME_MAX, str_from(name));
}

const char *local_user_failure(const struct serve_request *r)
{
    const struct err *failure = &identity_of(r)->failure;

    return failure->code == ERR_NONE ? NULL : failure->text;
}
