#include "cmd/agent/ports/loopback_apps.h"

#include "cmd/agent/config/services.h"
#include "cmd/agent/disk/state_file.h"
#include "mesh/base/mem.h"
#include "mesh/os/sockdiag.h"

#include <stdio.h>

struct loopback_search {
    const struct loopback_apps *apps;
    struct port_listeners *found; /* for each of them */
};

struct loopback_app loopback_app_next(struct loopback_app was, const struct port_listeners *now)
{
    if (now->has_other)
        return (struct loopback_app){was.port, .is_shared = was.is_shared || now->loopback.family};
    if (now->loopback.family && !was.is_shared)
        was.at = now->loopback;
    return was;
}

static struct loopback_app *find(const struct loopback_apps *all, uint16_t port)
{
    for (size_t i = 0; i < all->count; i++) {
        if (all->items[i].port == port)
            return &all->items[i];
    }
    return NULL;
}

/* Of several sockets on loopback the lowest counts, so that the kernel's order does not matter. */
static void note_listener(const struct sockdiag_socket *s, void *arg)
{
    const struct loopback_search *search = arg;
    const struct loopback_app *app = find(search->apps, s->local.port);
    struct port_listeners *found = app ? &search->found[app - search->apps->items] : NULL;

    if (!found)
        return;
    if (!addr_is_loopback(&s->local)) {
        found->has_other = true;
        return;
    }
    if (!found->loopback.family || addr_compare(&s->local, &found->loopback) < 0)
        found->loopback = s->local;
}

#define RECORD_NAME_SIZE sizeof("shared-port-65535")

static const char *record_name(uint16_t port, char name[RECORD_NAME_SIZE])
{
    (void)snprintf(name, RECORD_NAME_SIZE, "shared-port-%u", port);
    return name;
}

static bool record(struct state_dir *files, uint16_t port)
{
    char name[RECORD_NAME_SIZE];
    const struct state_file file = {
        .name = record_name(port, name),
        .if_unsaved = "after a reboot, a program on loopback could be called past the proxy that "
                      "shares its port",
        .is_critical = true};
    struct buf empty;

    buf_init(&empty, 0);
    return state_file_save(files, &file, &empty, NULL) == 0;
}

static bool is_recorded(struct state_dir *files, uint16_t port)
{
    char name[RECORD_NAME_SIZE], path[PATH_MAX];

    return !unsaved_is_absent(state_dir_unsaved(files),
                              state_file_path(files, record_name(port, name), path));
}

static void read_listeners(struct loopback_apps *all, struct state_dir *files)
{
    struct loopback_search search = {all, mem_array(all->count, sizeof(*search.found))};
    struct sockdiag table = {0};
    struct err ignored;

    if (sockdiag_list(&table, SOCKDIAG_STATE(LISTEN), note_listener, &search, &ignored) == 0) {
        for (size_t i = 0; i < all->count; i++) {
            struct loopback_app next = loopback_app_next(all->items[i], &search.found[i]);

            next.is_saved = next.is_shared && (all->items[i].is_saved || record(files, next.port));
            all->items[i] = next;
        }
    }
    sockdiag_close(&table);
    mem_free(search.found);
}

static struct addr address_at(const struct loopback_apps *all, uint16_t port)
{
    const struct loopback_app *app = find(all, port);

    return app ? app->at : (struct addr){0};
}

bool loopback_apps_refresh(struct loopback_apps *all, const struct local_set *local,
                           struct state_dir *files)
{
    struct loopback_apps now = {mem_array(local->service_count + 1, sizeof(*now.items)), 0,
                                all->is_enabled};
    bool has_changed = false;
    char name[RECORD_NAME_SIZE];

    for (size_t i = 0; all->is_enabled && i < local->service_count; i++) {
        const uint16_t port = local->services[i].port;
        const struct loopback_app *was = find(all, port);

        if (!local->services[i].finds_address || find(&now, port))
            continue;
        now.items[now.count++] =
            was ? *was : (struct loopback_app){port, .is_shared = is_recorded(files, port)};
    }
    for (size_t i = 0; all->is_enabled && i < all->count; i++) {
        if (all->items[i].is_shared && !find(&now, all->items[i].port))
            state_file_remove(files, record_name(all->items[i].port, name));
    }
    if (now.count > 0)
        read_listeners(&now, files);
    for (size_t i = 0; i < local->service_count; i++) {
        const uint16_t port = local->services[i].port;
        const struct addr before = address_at(all, port), after = address_at(&now, port);

        has_changed |= !addr_eq(&before, &after);
    }
    loopback_apps_done(all);
    *all = now;
    return has_changed;
}

void loopback_apps_apply(const struct loopback_apps *all, const struct addr *host,
                         struct local_set *local)
{
    for (size_t i = 0; i < local->service_count; i++) {
        struct local_service *s = &local->services[i];
        const struct addr at = address_at(all, s->port);

        if (s->finds_address)
            s->app = addr_with_port(at.family ? at : *host, s->port);
    }
}

void loopback_apps_done(struct loopback_apps *all)
{
    mem_free(all->items);
}
