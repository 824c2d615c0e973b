#include "proxy/worker/people.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "mesh/os/local_clients.h"
#include "mesh/os/problems.h"

#define SEARCH_PAUSE_MS 100  /* before the connections are searched again for the same user */
#define BEHIND_PAUSE_MS 1000 /* between searches that can only lead to a note */

/* These start the programs of whoever asks, so a program that they have started has no unit. */
#define SHARED_UNITS                                                                               \
    "cron crond cronie anacron fcron atd ssh sshd dropbear tailscaled user getty serial-getty "    \
    "console-getty container-getty"

static bool is_shared(const char *unit)
{
    return str_has_word(STR(SHARED_UNITS), (struct str){unit, strcspn(unit, "@.")});
}

static bool has_person_id(struct people *p, uint32_t user)
{
    return user != p->own_id &&
           account_is_person(user, atomic_load_explicit(&p->first_id, memory_order_relaxed));
}

static void begin_change(struct people *p)
{
    (void)pthread_mutex_lock(&p->change_lock);
    (void)pthread_mutex_lock(&p->lock);
}

static void end_change(struct people *p)
{
    (void)pthread_mutex_unlock(&p->lock);
    (void)pthread_mutex_unlock(&p->change_lock);
}

/* ---- the programs ---- */

static void find_unit(uint64_t group, char out[OWNER_UNIT_BYTES])
{
    owner_find_service(group, out);
    if (is_shared(out))
        out[0] = 0;
}

static void find_listener(struct people *p, struct program *x)
{
    char unit[OWNER_UNIT_BYTES];
    struct sockdiag_socket s;
    struct err ignored; /* the agent reports a kernel that does not tell */
    struct stat file;

    if (*x->socket && lstat(x->socket, &file) == 0 && S_ISSOCK(file.st_mode))
        x->user = file.st_uid;
    x->inode = 0;
    if (!x->at.family || sockdiag_find_listener(&p->sockets, &x->at, &s, &ignored) <= 0)
        return;
    if (s.cgroup_id != x->group)
        find_unit(s.cgroup_id, unit);
    else
        str_fit(unit, sizeof(unit), str_from(x->unit));
    /* Any person can take a free port, but only root can start a unit. */
    if (x->has_listened && s.uid != x->user && !*unit && has_person_id(p, s.uid))
        return;
    x->has_listened = true;
    x->inode = s.inode;
    x->user = s.uid;
    if (s.uid != 0)
        x->worker = 0;
    x->group = s.cgroup_id;
    str_fit(x->unit, sizeof(x->unit), str_from(unit));
}

struct search {
    const struct program *program;
    uint32_t wanted, own_id;
    uint32_t worker;
    bool has_any;
};

/* Nobody else can bind a socket to the program's address, but the agent's have it too. */
static void note_accepted(const struct sockdiag_socket *s, void *arg)
{
    struct search *search = arg;

    if ((search->has_any && search->worker == search->wanted) || s->inode == 0 ||
        s->uid == search->own_id || !addr_eq(&s->local, &search->program->at))
        return;
    search->has_any = true;
    search->worker = s->uid;
}

/* Note an account that has accepted a connection of root's socket, `wanted` if possible. */
static void find_worker(struct people *p, struct program *x, uint32_t wanted)
{
    struct search search = {.program = x, .wanted = wanted, .own_id = p->own_id};
    struct err ignored; /* as above */

    if (!x->inode || x->user != 0)
        return;
    (void)pthread_mutex_unlock(&p->lock);
    (void)!sockdiag_list_at_port(&p->sockets, x->at.port, note_accepted, &search, &ignored);
    (void)pthread_mutex_lock(&p->lock);
    if (search.has_any) {
        x->worker = search.worker;
        x->accepted = x->inode;
    }
}

void people_refresh(struct people *p)
{
    begin_change(p);
    for (size_t i = 0; i < p->count; i++) {
        struct program *x = &p->programs[i];

        find_listener(p, x);
        if (x->worker && x->accepted != x->inode) /* it has restarted, maybe with another account */
            find_worker(p, x, x->worker);
    }
    end_change(p);
}

void people_set(struct people *p, struct str name, const struct program *programs, size_t count)
{
    assert(count <= PEOPLE_PROGRAMS_MAX);
    begin_change(p);
    p->programs = mem_realloc(p->programs, (count + 1) * sizeof(*programs));
    p->count = count;
    for (size_t i = 0; i < count; i++)
        p->programs[i] = programs[i];
    str_replace(&p->name, name);
    (void)snprintf(p->units[0], sizeof(p->units[0]), "%.*s.service", STR_ARG(name));
    (void)snprintf(p->units[1], sizeof(p->units[1]), "%.*s@.service", STR_ARG(name));
    for (size_t i = 0; i < COUNT(p->units); i++) {
        if (is_shared(p->units[i]))
            p->units[i][0] = 0;
    }
    end_change(p);
}

size_t people_list(struct people *p, struct program out[PEOPLE_PROGRAMS_MAX])
{
    size_t count;

    (void)pthread_mutex_lock(&p->lock);
    count = p->count;
    for (size_t i = 0; i < count; i++)
        out[i] = p->programs[i];
    (void)pthread_mutex_unlock(&p->lock);
    return count;
}

/* ---- callers ---- */

static bool is_program_account(const struct people *p, uint32_t user)
{
    for (size_t i = 0; i < p->count; i++) {
        const struct program *x = &p->programs[i];

        if (x->user == user || x->worker == user)
            return true;
    }
    return false;
}

static bool is_in_unit(struct owners *o, const struct socket_owner *caller, const char *unit)
{
    const struct caller_key key = {.is_set = true, .unit = str_from(unit)};
    const struct owner_match m = owner_fits(o, caller, NULL, &key);

    return m.rank > 0 && m.is_certain;
}

static bool is_program(const struct people *p, struct owners *o, const struct socket_owner *caller)
{
    bool is = is_program_account(p, caller->user);

    for (size_t i = 0; i < p->count && !is; i++)
        is = is_in_unit(o, caller, p->programs[i].unit);
    for (size_t i = 0; i < COUNT(p->units) && !is; i++)
        is = is_in_unit(o, caller, p->units[i]);
    return is;
}

struct front_search {
    struct people *people;
    struct program *found;
};

/* Root and people have other programs too, so only the unit shows that it is this one. */
static void note_client(const struct local_client *c, void *arg)
{
    struct front_search *search = arg;
    const bool is_system = c->uid != 0 && !has_person_id(search->people, c->uid);

    for (size_t i = 0; i < search->people->count; i++) {
        struct program *x = &search->people->programs[i];

        if ((is_system && (c->uid == x->user || c->uid == x->worker)) ||
            (*x->unit && c->cgroup_id == x->group))
            search->found = x;
    }
}

/* The id of a cgroup is never used again. */
static struct people_group *find_group(struct people *p, uint64_t id)
{
    struct people_group *g;

    for (g = p->groups; g < p->groups + PEOPLE_GROUPS; g++) {
        if (g->id == id)
            return g;
    }
    p->next_group = (p->next_group + 1) % PEOPLE_GROUPS;
    g = &p->groups[p->next_group];
    *g = (struct people_group){.id = id};
    find_unit(id, g->unit);
    return g;
}

static bool is_known_application(struct people *p, const struct socket_owner *caller)
{
    bool is = false;

    for (size_t i = 0; i < p->count * PEOPLE_BEHIND_MAX && !is; i++)
        is = p->programs[i / PEOPLE_BEHIND_MAX].behind[i % PEOPLE_BEHIND_MAX] == caller->user;
    return is && *find_group(p, caller->group)->unit;
}

/* A caller that has either a unit or a connection of the program may have been meant. Each unit
 * has its own pause, so that a busy worker does not use up the searches of the application. */
static bool is_behind_program(struct people *p, const struct socket_owner *caller, int64_t now_ms)
{
    struct front_search search = {p, NULL};
    struct people_group *group = find_group(p, caller->group);
    int64_t *due_ms = *group->unit ? &group->due_ms : &p->behind_due_ms;
    char subject[32], unit[OWNER_UNIT_BYTES];

    if (p->count == 0 || now_ms < *due_ms)
        return false;
    str_fit(unit, sizeof(unit), str_from(group->unit)); /* the group may be replaced meanwhile */
    *due_ms = now_ms + (*unit ? SEARCH_PAUSE_MS : BEHIND_PAUSE_MS);
    (void)pthread_mutex_unlock(&p->lock);
    local_clients_list(&p->sockets, caller->user, note_client, &search);
    (void)pthread_mutex_lock(&p->lock);
    (void)snprintf(subject, sizeof(subject), "user %u", caller->user);
    if (search.found && *unit) {
        uint32_t *behind = search.found->behind;

        memmove(behind + 1, behind, (PEOPLE_BEHIND_MAX - 1) * sizeof(*behind));
        behind[0] = caller->user;
        problem_clear_on(str_from(subject), PROBLEM_NOTE);
        return true;
    }
    if (search.found || *unit)
        problem_raise_on(str_from(subject), PROBLEM_NOTE,
                         "user %u%s%s calls as the host, and not as service %.*s: if it runs the "
                         "service's application, set run_as = %u for the service in services.d, or "
                         "default_caller = true to include all accounts, and run weft agent reload",
                         caller->user, *unit ? " in " : "", unit, STR_ARG(p->name), caller->user);
    return false;
}

static bool serves_calls(struct people *p, const struct socket_owner *caller, int64_t now_ms)
{
    if (caller->user == p->missed_user && now_ms < p->missed_ms + SEARCH_PAUSE_MS)
        return false;
    for (size_t i = 0; i < p->count; i++)
        find_worker(p, &p->programs[i], caller->user);
    if (is_program_account(p, caller->user))
        return true;
    p->missed_user = caller->user;
    p->missed_ms = now_ms;
    return false;
}

bool people_may_have(struct people *p, uint32_t user)
{
    bool may;

    if (!has_person_id(p, user))
        return false;
    (void)pthread_mutex_lock(&p->lock);
    may = !is_program_account(p, user);
    (void)pthread_mutex_unlock(&p->lock);
    return may;
}

bool people_have(struct people *p, struct owners *o, const struct socket_owner *caller,
                 int64_t now_ms)
{
    bool is_person;

    if (caller->state != OWNER_KNOWN && caller->state != OWNER_CLOSED)
        return caller->state != OWNER_ELSEWHERE;
    if (!has_person_id(p, caller->user))
        return false;
    (void)pthread_mutex_lock(&p->lock);
    is_person = !is_program(p, o, caller) && !is_known_application(p, caller);
    (void)pthread_mutex_unlock(&p->lock);
    if (!is_person)
        return false;
    begin_change(p);
    for (size_t i = 0; i < p->count; i++) /* it may have just begun to listen */
        find_listener(p, &p->programs[i]);
    is_person = !is_program(p, o, caller) && !is_known_application(p, caller) &&
                !serves_calls(p, caller, now_ms) && !is_behind_program(p, caller, now_ms);
    end_change(p);
    return is_person;
}

void people_init(struct people *p)
{
    *p = (struct people){.first_id = account_first_person(STR_NONE), .own_id = geteuid()};
    (void)pthread_mutex_init(&p->change_lock, NULL);
    (void)pthread_mutex_init(&p->lock, NULL);
}

void people_done(struct people *p)
{
    (void)pthread_mutex_destroy(&p->change_lock);
    (void)pthread_mutex_destroy(&p->lock);
    sockdiag_close(&p->sockets);
    mem_free(p->programs);
    str_free(p->name);
}
