/* `weft agent containers`: the watcher of Docker and Podman.
 *
 * Access to the socket of a runtime equals root, so the agent has none. This small process has,
 * without a network, and takes no input from the agent.
 *
 * Flow:      it follows GET /events of each runtime, reads GET /containers/json after a change, and
 *            writes the list (container_list.h) to everybody who is connected
 *            to the socket that systemd has passed. It ends with the last of them. Without such a
 *            socket it prints the list once.
 * Errors:    a runtime that cannot be read keeps its last containers, which may go on running.
 * Source:    the Docker Engine API, which Podman also serves.
 */
#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "cmd/cli/module.h"
#include "cmd/modules/docker/agent/container_list.h"
#include "cmd/modules/docker/cli/container_api.h"
#include "cmd/modules/docker/cli/container_rootless.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/notify.h"
#include "mesh/os/spawn.h"

#define LISTEN_FD    3 /* sd_listen_fds(3) */
#define CLIENTS_MAX  32u
#define ANSWER_BYTES (64u << 20)
#define EVENT_BYTES  (1u << 20)
#define PATH_BYTES   256u
#define CALL_S       4
#define TURN_MS      500 /* a runtime may announce a change before its list has it */
#define REPEAT_MS    5000
#define RELIST_MS    30000

struct runtime {
    const char *name, *socket;
    const char *program;  /* if it is installed without `socket`, that is an error; or NULL */
    const char *running;  /* exists while it runs; a connection would start it. Or NULL */
    const char *states;   /* a folder with an entry for each running container; or NULL */
    const char *used[2];  /* one exists once it has been used since the boot; or NULL */
    const char *health;   /* the path of a list with health, if the usual one lacks it; or NULL */
    bool is_listed;       /* since this process started */
    bool shortens_ranges; /* its list has only the first of adjacent ports */
    int events;           /* -1: not connected */
    struct buf event;
    struct container_list list;
    int64_t list_at_ms;
    bool has_changed;
    struct err error;
    struct notify *manager;
};

struct watcher {
    struct runtime runtimes[2];
    int clients[CLIENTS_MAX];
    size_t client_count;
    struct buf line; /* the last one that was sent */
    int64_t repeat_at_ms;
    struct buf rootless;
    struct notify manager;
};

static int64_t monotonic_ms(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_MONOTONIC, &now); /* Linux always has that clock */
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* ---- runtimes ---- */

static void limit_waiting(int fd)
{
    const struct timeval limit = {.tv_sec = CALL_S};

    /* These fail only for a descriptor that is no socket. */
    (void)setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof(limit));
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof(limit));
}

static bool send_all(int fd, struct str text)
{
    while (text.n > 0) {
        ssize_t n = send(fd, text.p, text.n, MSG_NOSIGNAL);

        if (n <= 0)
            return false;
        text = str_sub(text, (size_t)n, text.n);
    }
    return true;
}

/* In HTTP/1.0 the body has no chunks, and ends with the connection. Returns the descriptor. */
static int request(const struct runtime *r, const char *path, struct err *err)
{
    struct sockaddr_un at = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
    char text[PATH_BYTES + 64];

    if (fd < 0)
        return err_errno(err, ERR_IO, "%s", r->socket);
    str_fit(at.sun_path, sizeof(at.sun_path), str_from(r->socket));
    (void)snprintf(text, sizeof(text), "GET %s HTTP/1.0\r\nHost: localhost\r\n\r\n", path);
    limit_waiting(fd);
    if (connect(fd, (struct sockaddr *)&at, sizeof(at)) == 0 && send_all(fd, str_from(text)))
        return fd;
    (void)err_errno(err, ERR_IO, "%s", r->socket);
    (void)close(fd);
    return -1;
}

static int get(const struct runtime *r, const char *path, struct buf *answer, struct err *err)
{
    int fd = request(r, path, err), rc;
    char room[16384];
    ssize_t n;

    notify_alive(r->manager); /* a list of many containers takes many requests */
    if (fd < 0)
        return -1;
    buf_clear(answer);
    while ((n = read(fd, room, sizeof(room))) > 0 && !answer->failed)
        buf_add(answer, (struct str){room, (size_t)n});
    rc = n < 0 ? err_errno(err, ERR_IO, "%s", r->socket) : 0;
    (void)close(fd);
    return rc;
}

/* The labels and the image of a container never change. */
static bool was_accepted(const struct runtime *r, const struct container *c)
{
    const struct container *old = container_list_find(&r->list, c->id);

    return old && old->refusal.n == 0;
}

static int judge_labels(const struct runtime *r, struct container_list *list, struct buf *answer,
                        struct err *err)
{
    char path[PATH_BYTES];

    for (struct container *c = list->items; c < list->items + list->count; c++) {
        if (!c->labels || was_accepted(r, c))
            continue;
        (void)snprintf(path, sizeof(path), "/images/%.*s/json", STR_ARG(c->image)); /* a hash */
        if (get(r, path, answer, err))
            return -1;
        container_api_judge_labels(c, buf_str(answer));
    }
    return 0;
}

static bool has_all_bindings(const struct container *all, const struct container *some)
{
    bool has = true;

    for (size_t i = 0; i < some->binding_count && has; i++) {
        has = false;
        for (size_t k = 0; k < all->binding_count; k++)
            has |= all->bindings[k].host_port == some->bindings[i].host_port;
    }
    return has;
}

/* A restart may publish a container at other ports. */
static bool copy_known_ports(const struct runtime *r, struct container *c, struct arena *a)
{
    for (size_t i = 0; i < r->list.count; i++) {
        const struct container *old = &r->list.items[i];

        if (!str_eq(old->id, c->id) || !has_all_bindings(old, c))
            continue;
        c->bindings = ARENA_ARRAY(a, old->binding_count, struct container_binding);
        c->binding_count = old->binding_count;
        memcpy(c->bindings, old->bindings, old->binding_count * sizeof(*c->bindings));
        return true;
    }
    return false;
}

static int complete_ports(const struct runtime *r, struct container_list *list, struct buf *answer,
                          struct err *err)
{
    char path[PATH_BYTES];

    for (size_t i = 0; i < list->count && r->shortens_ranges; i++) {
        struct container *c = &list->items[i];

        if (c->binding_count == 0 || copy_known_ports(r, c, &list->arena))
            continue;
        (void)snprintf(path, sizeof(path), "/containers/%.*s/json", STR_ARG(c->id));
        if (get(r, path, answer, err))
            return -1;
        container_api_read_ports(c, buf_str(answer), &list->arena);
    }
    return 0;
}

static int complete_networks_and_health(const struct runtime *r, struct container_list *list,
                                        struct buf *answer, struct err *err)
{
    bool has_labels = false;

    for (size_t i = 0; i < list->count; i++)
        has_labels |= list->items[i].labels != NULL;
    if (get(r, "/networks", answer, err))
        return -1;
    container_api_choose_addresses(list, buf_str(answer));
    if (!r->health || !has_labels)
        return 0;
    if (get(r, r->health, answer, err))
        return -1;
    container_api_read_health(list, buf_str(answer));
    return 0;
}

/* Podman's usual list lacks a container that is stopping or paused. The other list takes long on a
 * host with many that have ended. */
static int read_running(const struct runtime *r, struct container_list *list, struct buf *answer,
                        struct err *err)
{
    bool has_all = true;

    if (get(r, "/containers/json", answer, err) ||
        container_api_parse_list(buf_str(answer), list, err))
        return -1;
    for (size_t i = 0; i < r->list.count && has_all; i++)
        has_all = container_list_find(list, r->list.items[i].id) != NULL;
    if (has_all)
        return 0;
    container_list_done(list);
    if (get(r, "/containers/json?all=1", answer, err))
        return -1;
    return container_api_parse_list(buf_str(answer), list, err);
}

static int read_list(struct runtime *r, struct err *err)
{
    struct container_list list = {0};
    struct buf answer;
    bool has_failed;

    buf_init(&answer, ANSWER_BYTES);
    has_failed = read_running(r, &list, &answer, err) || judge_labels(r, &list, &answer, err) ||
                 complete_ports(r, &list, &answer, err) ||
                 complete_networks_and_health(r, &list, &answer, err);
    buf_done(&answer);
    container_list_done(has_failed ? &list : &r->list);
    if (has_failed)
        return -1;
    r->list = list;
    r->is_listed = true;
    return 0;
}

static void close_events(struct runtime *r)
{
    if (r->events >= 0)
        (void)close(r->events);
    r->events = -1;
    r->list_at_ms = 0;
    buf_done(&r->event);
}

static void read_events(struct runtime *r)
{
    char room[16384];
    ssize_t n = read(r->events, room, sizeof(room));

    if (n <= 0)
        close_events(r);
    for (ssize_t i = 0; i < n; i++) {
        if (room[i] != '\n') {
            buf_addc(&r->event, room[i]);
            continue;
        }
        r->has_changed |= container_api_take_event(buf_str(&r->event), &r->list);
        buf_clear(&r->event);
    }
}

/* Docker closes its socket first when it stops, and a connection that waits there makes systemd
 * start it again. Without an answer from systemd, there is no such socket. */
static bool is_stopping(const struct runtime *r)
{
    char socket_unit[32], service_unit[32];
    const char *const argv[] = {"systemctl", "is-active", socket_unit, service_unit, NULL};
    struct spawn systemctl = spawn_command(argv);
    struct str states, socket_state = STR_NONE;
    struct err ignored;
    struct buf out;
    bool is;
    int status;

    (void)snprintf(socket_unit, sizeof(socket_unit), "%s.socket", r->name);
    (void)snprintf(service_unit, sizeof(service_unit), "%s.service", r->name);
    systemctl.in = systemctl.errors = SPAWN_NULL;
    buf_init(&out, 256);
    states = spawn_run(&systemctl, CALL_S * 1000, &out, NULL, &status, &ignored) == 0
                 ? str_trim(buf_str(&out))
                 : STR_NONE;
    is = str_cut(&states, '\n', &socket_state) && str_eq(socket_state, STR("active")) &&
         str_has_word(STR("deactivating inactive failed"), states);
    buf_done(&out);
    return is;
}

static bool is_running(struct runtime *r)
{
    bool has_socket = file_exists(r->socket);

    if (r->used[0] && !file_exists(r->used[0]) && !file_exists(r->used[1]))
        return false; /* a connection would start it */
    if (!has_socket && r->program && file_exists(r->program))
        (void)err_set(&r->error, ERR_MISSING, "there is no %s", r->socket);
    return has_socket && (!r->running || (file_exists(r->running) && !is_stopping(r)));
}

static void refresh(struct runtime *r, bool follows)
{
    int64_t now_ms = monotonic_ms();

    if (!r->has_changed && now_ms < r->list_at_ms)
        return;
    r->error.code = ERR_NONE;
    r->list_at_ms = now_ms + (r->has_changed || r->events < 0 ? TURN_MS : RELIST_MS);
    r->has_changed = false;
    if (!is_running(r))
        return;
    if (follows && r->events < 0)
        r->events = request(r, "/events", &r->error);
    if (read_list(r, &r->error))
        r->list_at_ms = monotonic_ms() + REPEAT_MS;
}

/* With live-restore, the containers of Docker run while it is down. */
static void write_unlisted(const struct runtime *r, struct json_writer *json)
{
    DIR *states = r->states && !r->is_listed ? opendir(r->states) : NULL;

    if (!states)
        return;
    json_array(json, "unlisted");
    for (const struct dirent *e = readdir(states); e; e = readdir(states)) {
        if (e->d_name[0] != '.')
            json_str(json, NULL, str_sub(str_from(e->d_name), 0, CONTAINER_ID_BYTES));
    }
    json_end(json);
    (void)closedir(states); /* it was only read */
}

static void find_rootless(struct watcher *w)
{
    buf_clear(&w->rootless);
    container_rootless_describe("/proc", &w->rootless);
}

static void write_line(const struct watcher *w, struct buf *out)
{
    struct json_writer json = json_writer(out);

    json_object(&json, NULL);
    json_array(&json, "containers");
    for (size_t i = 0; i < COUNT(w->runtimes); i++) {
        for (size_t k = 0; k < w->runtimes[i].list.count; k++)
            container_write(&w->runtimes[i].list.items[k], &json);
    }
    json_end(&json);
    for (size_t i = 0; i < COUNT(w->runtimes); i++)
        write_unlisted(&w->runtimes[i], &json);
    json_str_if(&json, "rootless", buf_str(&w->rootless));
    json_array(&json, "errors");
    for (size_t i = 0; i < COUNT(w->runtimes); i++) {
        const struct runtime *r = &w->runtimes[i];

        if (r->error.code)
            json_strf(&json, NULL,
                      "the containers of %s cannot be listed, so new ones are neither noticed "
                      "nor guarded: %s; check systemctl status %s.socket %s.service",
                      r->name, r->error.text, r->name, r->name);
    }
    json_end(&json);
    json_end(&json);
    buf_addc(out, '\n');
}

/* ---- agents ---- */

static void drop_client(struct watcher *w, size_t i)
{
    (void)close(w->clients[i]);
    w->clients[i] = w->clients[--w->client_count];
}

static void accept_client(struct watcher *w)
{
    int fd = accept4(LISTEN_FD, NULL, NULL, SOCK_CLOEXEC);

    if (fd < 0)
        return;
    if (w->client_count == CLIENTS_MAX)
        drop_client(w, 0);
    limit_waiting(fd);
    w->clients[w->client_count++] = fd;
    w->repeat_at_ms = 0;
}

static void publish(struct watcher *w)
{
    struct buf line;

    if (monotonic_ms() >= w->repeat_at_ms)
        find_rootless(w);
    buf_init(&line, ANSWER_BYTES);
    write_line(w, &line);
    if (!str_eq(buf_str(&line), buf_str(&w->line)) || monotonic_ms() >= w->repeat_at_ms) {
        for (size_t i = w->client_count; i-- > 0;) {
            if (!send_all(w->clients[i], buf_str(&line)))
                drop_client(w, i);
        }
        w->repeat_at_ms = monotonic_ms() + REPEAT_MS;
        notify_alive(&w->manager);
    }
    buf_done(&w->line);
    w->line = line;
}

static void turn(struct watcher *w)
{
    struct pollfd fds[] = {
        {w->runtimes[0].events, POLLIN, 0},
        {w->runtimes[1].events, POLLIN, 0},
        {LISTEN_FD, POLLIN, 0},
    };

    (void)poll(fds, COUNT(fds), TURN_MS); /* after a signal, no event is set */
    if (fds[COUNT(w->runtimes)].revents)
        accept_client(w);
    for (size_t i = 0; i < COUNT(w->runtimes); i++) {
        if (fds[i].revents)
            read_events(&w->runtimes[i]);
        refresh(&w->runtimes[i], true);
    }
    publish(w);
}

static int print_once(struct watcher *w)
{
    for (size_t i = 0; i < COUNT(w->runtimes); i++)
        refresh(&w->runtimes[i], false);
    find_rootless(w);
    write_line(w, &w->line);
    printf("%.*s", STR_ARG(buf_str(&w->line)));
    for (size_t i = 0; i < COUNT(w->runtimes); i++) {
        if (w->runtimes[i].error.code)
            return command_failed(&w->runtimes[i].error);
    }
    return EXIT_DONE;
}

static int container_watch_run(const struct args *args)
{
    struct watcher w = {.runtimes = {
                            {.name = "docker",
                             .socket = "/run/docker.sock",
                             .running = "/run/docker.pid",
                             .states = "/run/docker/runtime-runc/moby"},
                            {.name = "podman",
                             .socket = "/run/podman/podman.sock",
                             .program = "/usr/bin/podman",
                             .used = {"/run/libpod", "/run/containers"},
                             .health = "/v4.0.0/libpod/containers/json",
                             .shortens_ranges = true},
                        }};
    int rc = EXIT_DONE;

    (void)args;
    notify_open(&w.manager);
    buf_init(&w.line, ANSWER_BYTES);
    buf_init(&w.rootless, EVENT_BYTES);
    for (size_t i = 0; i < COUNT(w.runtimes); i++) {
        w.runtimes[i].events = -1;
        w.runtimes[i].manager = &w.manager;
        buf_init(&w.runtimes[i].event, EVENT_BYTES);
    }
    if (getenv("LISTEN_FDS")) {
        do
            turn(&w);
        while (w.client_count > 0);
    } else {
        rc = print_once(&w);
    }
    for (size_t i = 0; i < COUNT(w.runtimes); i++) {
        close_events(&w.runtimes[i]);
        container_list_done(&w.runtimes[i].list);
    }
    buf_done(&w.line);
    buf_done(&w.rootless);
    notify_close(&w.manager);
    return rc;
}

static const struct command command = {
    "agent containers",
    "",
    "List the containers of Docker and Podman as the agent sees them.",
    "Prints their names, addresses and weft labels as JSON. Needs root. weft-containers.service "
    "runs this command to inform\n"
    "the agent, which has no access to the runtimes.",
    NULL,
    0,
    0,
    0,
    container_watch_run};

const struct cli_module docker_cli = {
    .commands = &command,
    .command_count = 1,
    .follows = "agent release",
    .group = "units",
};
