#include "cmd/agent/host/programs.h"

#include <sys/stat.h>

#include "cmd/agent/disk/state_file.h"
#include "mesh/base/bounded.h"
#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/compile/compile.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/account.h"
#include "mesh/os/local_address.h"
#include "mesh/os/problems.h"
#include "mesh/snapshot/snapshot.h"
#include "proxy/proxy.h"
#include "proxy/worker/people.h"

#define USER_MAX (CALLER_KEY_NOBODY - 2) /* that a SYN can name */

struct programs {
    struct agent_state *agent;
    struct str service; /* the key of that which `items` belong to. Owned */
    struct program items[PEOPLE_PROGRAMS_MAX];
    size_t count;
    uint64_t saved;            /* the hash of the file's text */
    struct account_ids system; /* the accounts of /etc/passwd that are no person's */
    int64_t accounts_version;
    bool is_in_use;      /* people are set apart */
    bool expects_people; /* so their rules are compiled */
    struct problem *blind;
};

static const struct state_file file = {
    .name = "programs.json",
    .max_bytes = LIMIT_API_BODY_BYTES,
    .if_unusable = "a program with a person's account calls as the host until it listens",
    .if_unsaved = "after a reboot, a program with a person's account may call as the host until it "
                  "listens",
};

/* ---- on disk ---- */

static uint32_t read_number(const struct node *n, const char *key, uint64_t max)
{
    uint64_t number;

    return str_uint(node_text(n, key), 0, max, &number) ? (uint32_t)number : 0;
}

static void load(struct programs *p)
{
    struct state_json saved;
    const struct node *root = state_file_load(p->agent->files, &file, &saved);
    const struct node *list = root ? node_get(root, STR("programs")) : NULL;

    if (root)
        str_replace(&p->service, node_text(root, "service"));
    for (const struct node *n = list ? list->first : NULL; n && p->count < COUNT(p->items);
         n = n->next) {
        struct program x = {.port = (uint16_t)read_number(n, "port", UINT16_MAX),
                            .user = read_number(n, "user", USER_MAX),
                            .worker = read_number(n, "worker", USER_MAX),
                            .has_listened = node_is_true(n, "listened")};
        const struct node *user = node_first(n, "behind");

        for (size_t i = 0; user && i < COUNT(x.behind); i++, user = user->next)
            x.behind[i] = (uint32_t)str_uint_or_zero(user->text, USER_MAX);
        str_fit(x.unit, sizeof(x.unit), node_text(n, "unit"));
        NEXT_SLOT(p->items, p->count, COUNT(p->items)) = x;
    }
    state_json_done(&saved);
}

/* Returns true if the findings have changed. */
static bool save(struct programs *p)
{
    const uint64_t before = p->saved;
    struct buf text;
    struct json_writer w = json_writer(&text);

    buf_init(&text, file.max_bytes);
    json_object(&w, NULL);
    json_str(&w, "service", p->service);
    json_array(&w, "programs");
    for (size_t i = 0; i < p->count; i++) {
        json_object(&w, NULL);
        json_uint(&w, "port", p->items[i].port);
        json_uint(&w, "user", p->items[i].user);
        json_uint(&w, "worker", p->items[i].worker);
        json_array(&w, "behind");
        for (size_t k = 0; k < PEOPLE_BEHIND_MAX && p->items[i].behind[k]; k++)
            json_uint(&w, NULL, p->items[i].behind[k]);
        json_end(&w);
        json_flag(&w, "listened", p->items[i].has_listened);
        json_cstr(&w, "unit", p->items[i].unit);
        json_end(&w);
    }
    json_end(&w);
    json_end(&w);
    p->saved = str_hash(buf_str(&text));
    if (p->saved != before && !p->agent->is_replaced && !p->agent->self.is_standalone)
        (void)state_file_update(p->agent->files, &file, &text, NULL); /* it reports a failure */
    buf_done(&text);
    return p->saved != before;
}

/* ---- accounts ---- */

static int64_t version_of(const char *path)
{
    struct stat st;

    return stat(path, &st) ? 1 : st.st_mtim.tv_sec + st.st_mtim.tv_nsec + st.st_size;
}

/* Returns true if the files have changed. */
static bool read_accounts(struct programs *p)
{
    const int64_t version = version_of("/etc/passwd") + version_of(ACCOUNT_SETTINGS);
    struct account_ids all;
    uint32_t first;

    if (version == p->accounts_version)
        return false;
    p->accounts_version = version;
    first = account_read_first_person();
    proxy_people(p->agent->proxy)->first_id = first;
    all = account_local_uids();
    mem_free(p->system.items);
    p->system = (struct account_ids){all.items, 0};
    for (size_t i = 0; i < all.count; i++) {
        if (!account_is_person(all.items[i], first))
            NEXT_SLOT(p->system.items, p->system.count, all.count) = all.items[i];
    }
    return true;
}

static void add_user(struct account_ids *list, size_t room, uint32_t user)
{
    if (list->count < room && user <= USER_MAX && !account_ids_has(list, user))
        NEXT_SLOT(list->items, list->count, room) = user;
}

size_t programs_add_users(const struct programs *p, uint32_t *users, size_t count)
{
    struct account_ids list = {users, count};
    const size_t room = count + PROGRAMS_USERS_MAX;

    if (!p->is_in_use)
        return count;
    for (size_t i = 0; i < p->count; i++) {
        add_user(&list, room, p->items[i].user);
        add_user(&list, room, p->items[i].worker);
    }
    for (size_t i = 0; i < p->system.count; i++)
        add_user(&list, room, p->system.items[i]);
    return list.count;
}

uint32_t programs_first_person(const struct programs *p)
{
    return p->is_in_use ? atomic_load(&proxy_people(p->agent->proxy)->first_id) : 0;
}

/* ---- the service ---- */

/* The agent gives the same label to a service that it has chosen, but only in `self`. */
static bool is_asked_for(const struct local_set *local, const struct local_service *chosen)
{
    for (size_t i = 0; i < local->service_count; i++) {
        const struct local_service *s = &local->services[i];

        if (str_eq(s->ns, chosen->ns) && str_eq(s->name, chosen->name) &&
            str_eq(labels_get(&s->labels, STR(DEFAULT_CALLER_LABEL)), STR("true")))
            return true;
    }
    return false;
}

/* The service whose identity people must not get, or NULL. A standalone agent may have no other. */
static const struct local_service *find_service(const struct agent_state *a)
{
    const struct self *self = &a->self;
    const struct local_service *s =
        model_caller(self->services, self->service_count, self->ns).service;

    if (!s || s->is_gateway || self->identity.n == 0 || str_eq(self->identity, s->identity))
        return NULL;
    return is_asked_for(&a->local, s) ? NULL : s;
}

/* A Sidecar may lead the port elsewhere than services.d does. */
static void locate(struct program *x, const struct snapshot *s, const struct local_service *own)
{
    const struct listener *l = snapshot_inbound(s, own->port);
    const struct cluster *c = l ? snapshot_cluster(s, l->cluster) : NULL;

    x->port = own->port;
    x->at = c ? c->local : own->app;
    str_fit(x->socket, sizeof(x->socket),
            c && str_starts(c->local_socket, STR("/")) ? c->local_socket : STR_NONE);
    if ((c && c->local_socket.n > 0) ||
        !(addr_is_loopback(&x->at) || addr_is_any(&x->at) || local_address_exists(&x->at)))
        x->at = (struct addr){0};
}

static struct program find_known(const struct programs *p, const struct local_service *own)
{
    for (size_t i = 0; i < p->count && str_eq(p->service, own->key); i++) {
        if (p->items[i].port == own->port)
            return p->items[i];
    }
    return (struct program){0};
}

static void set_programs(struct programs *p, const struct snapshot *s,
                         const struct local_service *chosen)
{
    const struct self *self = &p->agent->self;
    struct people *people = proxy_people(p->agent->proxy);
    const size_t room = MIN(self->service_count, (size_t)PEOPLE_PROGRAMS_MAX);
    struct program *list = mem_array(room, sizeof(*list));
    size_t count = 0;

    if (p->is_in_use) /* with what the workers have found */
        p->count = people_list(people, p->items);
    for (size_t i = 0; i < self->service_count && count < room; i++) {
        struct program x;

        if (!str_eq(self->services[i].key, chosen->key))
            continue;
        x = find_known(p, &self->services[i]);
        locate(&x, s, &self->services[i]);
        NEXT_SLOT(list, count, room) = x;
    }
    people_set(people, chosen->name, list, count);
    str_replace(&p->service, chosen->key);
    mem_free(list);
}

static void check_kernel(struct programs *p, const struct local_service *s)
{
    if (owner_is_told())
        problem_clear(&p->blind);
    else
        problem_raise(&p->blind, PROBLEM_USER_UNKNOWN,
                      "the programs of service %.*s/%.*s may call as the host, because the kernel "
                      "does not tell who owns a connection: load the module tcp_diag, or give all "
                      "accounts the service's identity by default_caller = true",
                      STR_ARG(s->ns), STR_ARG(s->name));
}

/* ---- interface ---- */

int programs_follow(struct programs *p, struct snapshot *s, const struct catalog *c,
                    struct findings *f)
{
    const struct agent_state *a = p->agent;
    const struct local_service *chosen = find_service(a);

    if (!chosen) {
        p->is_in_use = false;
        problem_clear(&p->blind);
        return 0;
    }
    /* An open connection cannot wait for its rules, and has not been asked whose it is. */
    p->expects_people |= a->snapshot && !a->snapshot->sets_people_apart;
    if (compile_people(s, c, &a->self, a->snapshot, p->expects_people, f))
        return -1;
    set_programs(p, s, chosen);
    if (!p->is_in_use || p->blind)
        check_kernel(p, chosen);
    p->is_in_use = true;
    (void)programs_poll(p); /* a plan follows each snapshot */
    return 0;
}

bool programs_expect_people(struct programs *p)
{
    const struct snapshot *s = p->agent->snapshot;

    p->expects_people = true;
    return s && s->sets_people_apart && !s->has_people_rules;
}

bool programs_poll(struct programs *p)
{
    struct people *people = proxy_people(p->agent->proxy);
    bool has_changed;

    if (!p->is_in_use)
        return false;
    has_changed = read_accounts(p);
    people_refresh(people);
    p->count = people_list(people, p->items);
    return save(p) || has_changed;
}

struct programs *programs_new(struct agent_state *a)
{
    struct programs *p = MEM_NEW(struct programs);

    p->agent = a;
    load(p);
    return p;
}

void programs_free(struct programs *p)
{
    if (!p)
        return;
    problem_clear(&p->blind);
    str_free(p->service);
    mem_free(p->system.items);
    mem_free(p);
}
