#include "cmd/modules/grpc/agent/grpc_files.h"

#include "cmd/agent/certs/user_folder.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/format/pem.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"
#include "pki/creds.h"
#include "pki/key_lock.h"

struct grpc_files {
    char *dir;
    struct map given; /* the path of a folder -> struct given * */
};

struct given {
    uint64_t generation; /* of the credentials in the files; 0: the write failed */
    uint32_t user;
    bool is_wanted;
    struct problem *problem;
};

static void free_given(struct given *g)
{
    if (g)
        problem_clear(&g->problem);
    mem_free(g);
}

struct grpc_files *grpc_files_new(const char *dir)
{
    struct grpc_files *f = MEM_NEW(struct grpc_files);

    f->dir = str_dup(str_from(dir));
    map_init(&f->given);
    return f;
}

void grpc_files_free(struct grpc_files *f)
{
    const struct map_entry *e;

    if (!f)
        return;
    for (size_t i = 0; (e = map_each(&f->given, &i));)
        free_given(e->value);
    map_done(&f->given);
    mem_free(f->dir);
    mem_free(f);
}

static struct given *find_given(const struct grpc_files *f, const struct local_service *s)
{
    struct given *g;
    struct arena a;

    arena_init(&a);
    g = map_get(&f->given, str_from(user_folder_path(f->dir, s, &a)));
    arena_done(&a);
    return g;
}

/* grpc-java reads only PKCS #8. */
static int write_key(const char *path, const struct key *key, struct err *err)
{
    struct secret der, pem;
    int rc;

    secret_init(&der, KEY_LOCK_PEM_MAX);
    secret_init(&pem, KEY_LOCK_PEM_MAX);
    rc = key_pkcs8(key, &der, err);
    if (rc == 0) {
        pem_write(&pem.buf, "PRIVATE KEY", secret_str(&der));
        rc = user_folder_write(path, secret_str(&pem), err);
    }
    secret_done(&der);
    secret_done(&pem);
    return rc;
}

static int write_files(const char *folder, const struct creds *c, struct arena *a, struct err *err)
{
    if (write_key(arena_printf(a, "%s/key.pem", folder).p, creds_key(c, 0), err) ||
        user_folder_write(arena_printf(a, "%s/roots.pem", folder).p, creds_roots_pem(c), err))
        return -1;
    return user_folder_write(arena_printf(a, "%s/cert.pem", folder).p, creds_chain_pem(c), err);
}

bool grpc_files_write(struct grpc_files *f, const struct local_service *s, const struct creds *c)
{
    struct given *g = find_given(f, s);
    const char *path;
    struct arena a;
    struct err err;

    if (!c || !user_folder_has_user(s))
        return false;
    if (g && g->generation == creds_generation(c) && g->user == s->calls.user)
        return true;
    arena_init(&a);
    path = user_folder_path(f->dir, s, &a);
    if (!g) {
        g = MEM_NEW(struct given);
        map_put(&f->given, str_from(path), g);
    }
    g->generation = 0;
    g->user = s->calls.user;
    if (user_folder_open(f->dir, path, g->user, &err) || write_files(path, c, &a, &err)) {
        log_error("gRPC programs of service %.*s get no certificate and call through the agent: %s",
                  STR_ARG(s->name), err.text);
        problem_raise_note(&g->problem,
                           "gRPC programs of service %.*s get no certificate and call through the "
                           "agent: %s; check the permissions of %s",
                           STR_ARG(s->name), err.text, f->dir);
    } else {
        problem_clear(&g->problem);
        g->generation = creds_generation(c);
    }
    arena_done(&a);
    return g->generation != 0;
}

bool grpc_files_has(const struct grpc_files *f, const struct local_service *s)
{
    const struct given *g = find_given(f, s);

    return g && g->generation && g->user == s->calls.user;
}

static bool wants_files(const struct local_service *s)
{
    return s->connects;
}

void grpc_files_prune(struct grpc_files *f, const struct self *self)
{
    const struct map_entry *e;

    for (size_t i = 0; i < self->service_count; i++) {
        const struct local_service *s = &self->services[i];
        struct given *g = wants_files(s) && user_folder_has_user(s) ? find_given(f, s) : NULL;

        if (g)
            g->is_wanted = true;
    }
    for (size_t i = 0; (e = map_each(&f->given, &i));) {
        struct given *g = e->value;

        if (g->is_wanted)
            g->is_wanted = false;
        else
            free_given(map_del(&f->given, e->key));
    }
    user_folders_prune(f->dir, self, wants_files);
}
