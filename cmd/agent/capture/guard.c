#include "cmd/agent/capture/guard.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/backstop.h"
#include "cmd/agent/disk/state_file.h"
#include "mesh/base/map.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/os/problems.h"

#define FILE_BYTES (128u << 10)
#define SETTLE_MS  60000
/* Limit (Capture): Pairs of network and port of guarded containers that are closed at boot. A pair
 * counts for UNUSED_MS after its last container has stopped.
 * If exceeded: Those of stopped containers are left out first, which is logged. Further ones are
 * open until the agent starts, and `weft status` reports it. */
#define CONTAINERS_MAX 512u
#define UNUSED_MS      (7ll * 24 * 3600 * 1000)
#define STARTING_MS    3600000 /* for containers to start after the agent */

/* The member "containers" while it is written. */
struct pairs {
    struct json_writer *w;
    struct map seen; /* a set of "NETWORK PORT", also of those that did not fit */
};

static const struct state_file guard_file = {
    .name = "guard.json",
    .max_bytes = FILE_BYTES,
    .if_unsaved = "the list of guarded ports was not saved, so a boot would close the ports of all "
                  "services",
    .is_critical = true,
    .guards = true,
    .is_restored = true,
};

static void guard_path(const char *dir, char *out, size_t n)
{
    (void)snprintf(out, n, "%s/%s", dir, guard_file.name);
}

/* ---- storing ---- */

/* `unused_since_ms` is 0 for the pair of a running container. */
static void write_pair(struct pairs *all, struct str network, uint64_t port,
                       int64_t unused_since_ms)
{
    char key[ADDR_TEXT_MAX + 16];

    (void)snprintf(key, sizeof(key), "%.*s %u", STR_ARG(network), (unsigned)port);
    if (map_put(&all->seen, str_from(key), all) || all->seen.count > CONTAINERS_MAX)
        return;
    json_object(all->w, NULL);
    json_str(all->w, "network", network);
    json_uint(all->w, "port", port);
    if (unused_since_ms)
        json_int(all->w, "unusedSince", unused_since_ms);
    json_end(all->w);
}

/* A runtime stops its containers before the agent stops, and starts them after it. The host may be
 * off for any time in between, so an agent that has just started forgets nothing. */
static void keep_unused_pairs(struct pairs *all, struct str stored, struct guard_time now)
{
    const struct node *list = NULL;
    struct err ignored; /* the file is replaced */
    struct cidr network;
    struct node *root;
    struct arena a;
    int64_t since_ms;
    uint64_t port;

    arena_init(&a);
    if (json_read(stored, &a, &root, &ignored) == 0)
        list = node_get(root, STR("containers"));
    for (const struct node *n = list ? list->first : NULL; n; n = n->next) {
        if (!str_int(node_text(n, "unusedSince"), 1, now.wall_ms, &since_ms))
            since_ms = now.wall_ms;
        if (now.wall_ms - since_ms > UNUSED_MS && now.running_ms > STARTING_MS)
            continue;
        if (cidr_parse(node_text(n, "network"), &network) &&
            str_uint(node_text(n, "port"), 1, UINT16_MAX, &port))
            write_pair(all, node_text(n, "network"), port, since_ms);
    }
    arena_done(&a);
}

/* A container may have another address after a boot, so its network is stored. The pairs in use
 * come first, so the list is ordered by last use. Returns how many are in use. */
static size_t write_containers(const struct capture_plan *p, struct str stored,
                               struct guard_time now, struct json_writer *w)
{
    char base[ADDR_TEXT_MAX], text[ADDR_TEXT_MAX + 8];
    struct pairs all = {.w = w};
    size_t used, displaced;

    map_init(&all.seen);
    json_array(w, "containers");
    for (const struct cidr *n = p->local; n && n < p->local + p->local_count; n++) {
        (void)snprintf(text, sizeof(text), "%s/%u", addr_format_ip(&n->base, base), n->bits);
        for (size_t i = 0; i < p->guarded_count; i++) {
            if (cidr_has(n, &p->guarded[i].at))
                write_pair(&all, str_from(text), p->guarded[i].at.port, 0);
        }
    }
    used = all.seen.count;
    if (p->expects_containers)
        keep_unused_pairs(&all, stored, now);
    json_end(w);
    displaced = all.seen.count - MIN(all.seen.count, MAX(used, CONTAINERS_MAX));
    if (displaced > 0)
        log_warn("the boot guard is full, and no longer closes the ports of the containers that "
                 "stopped first count=%zu",
                 displaced);
    map_done(&all.seen);
    return used;
}

static void report_limit(size_t used, struct problem **problem)
{
    if (used > CONTAINERS_MAX)
        problem_raise(problem, PROBLEM_APPLICATION_EXPOSED,
                      "guarded containers have %zu pairs of network and port, and a boot closes "
                      "only %u of them until the agent starts: attach them to fewer networks, or "
                      "move some to another host",
                      used, CONTAINERS_MAX);
    else
        problem_clear(problem);
}

void guard_store(struct state_dir *files, const struct capture_plan *p, struct guard_time now,
                 struct problem **problem)
{
    struct buf text, had;
    struct json_writer w = json_writer(&text);
    struct err none;
    char path[PATH_MAX];
    size_t used = 0;

    state_file_path(files, guard_file.name, path);
    buf_init(&text, FILE_BYTES);
    buf_init(&had, FILE_BYTES);
    if (unsaved_read(state_dir_unsaved(files), path, &had, &none))
        buf_clear(&had);
    json_object(&w, NULL);
    json_array(&w, "strict");
    for (size_t i = 0; i < p->inbound_count; i++) {
        if (p->inbound[i].access != CAPTURE_OPEN)
            json_uint(&w, NULL, p->inbound[i].port);
    }
    json_end(&w);
    if (p->guarded_count > 0 || p->expects_containers)
        used = write_containers(p, buf_str(&had), now, &w);
    report_limit(used, problem);
    json_uint(&w, "markMask", p->marks.mask);
    json_end(&w);
    buf_addc(&text, '\n');
    (void)state_file_update(files, &guard_file, &text, NULL); /* it reports a failure */
    buf_done(&text);
    buf_done(&had);
}

uint32_t guard_default_mask(const char *dir)
{
    uint64_t mask = CAPTURE_MARK_MASK;
    struct err ignored; /* guard_restore reports a damaged file */
    struct node *root;
    struct arena a;
    struct buf text;
    char path[4096];

    guard_path(dir, path, sizeof(path));
    if (!file_exists(path))
        return CAPTURE_MARK_MASK;
    arena_init(&a);
    buf_init(&text, FILE_BYTES);
    if (file_read(path, &text, &ignored) == 0 && json_read(buf_str(&text), &a, &root, &ignored) == 0 &&
        !str_uint(node_text(root, "markMask"), 1, UINT32_MAX, &mask))
        mask = CAPTURE_MARK_MASK_OLD;
    buf_done(&text);
    arena_done(&a);
    return mask == CAPTURE_MARK_MASK_OLD ? CAPTURE_MARK_MASK_OLD : CAPTURE_MARK_MASK;
}

/* ---- at boot ---- */

static int read_ports(const struct node *root, struct capture_inbound *out, size_t *count,
                      struct err *err)
{
    const struct node *list = node_get(root, STR("strict"));
    uint64_t port;

    if (!list || list->kind != NODE_LIST)
        return err_set(err, ERR_INVALID, "strict is not a list of ports");
    for (const struct node *n = list->first; n; n = n->next) {
        if (*count == CAPTURE_INBOUND_MAX || !str_uint(n->text, 1, UINT16_MAX, &port))
            return err_set(err, ERR_INVALID, "strict holds more than ports, or too many");
        out[(*count)++] = (struct capture_inbound){(uint16_t)port, CAPTURE_GUARDED};
    }
    return 0;
}

/* The caller frees *out, which the plan borrows. */
static int read_containers(const struct node *root, struct capture_plan *plan,
                           struct capture_container **out, struct err *err)
{
    const struct node *list = node_get(root, STR("containers"));
    struct cidr network;
    uint64_t port;

    if (!list)
        return 0;
    plan->guarded = *out = mem_array(list->count + 1, sizeof(**out));
    for (const struct node *n = list->first; n; n = n->next) {
        if (!cidr_parse(node_text(n, "network"), &network) ||
            !str_uint(node_text(n, "port"), 1, UINT16_MAX, &port))
            return err_set(err, ERR_INVALID, "containers holds more than networks with ports");
        network.base.port = (uint16_t)port;
        (*out)[plan->guarded_count++] = (struct capture_container){
            .at = network.base,
            .host_bits = (uint8_t)((network.base.family == 4 ? 32 : 128) - network.bits),
            .is_held = true};
    }
    return 0;
}

/* As an agent that has had these ports and is gone. */
static int put_up(enum capture_mode mode, const struct capture_plan *p, struct err *err)
{
    struct capture *c = capture_open(mode, err);
    enum capture_state state;
    int rc;

    if (!c)
        return -1;
    rc = capture_apply(c, p, err);
    if (rc == 0) {
        state = capture_settle(c, SETTLE_MS, err);
        if (state == CAPTURE_UNDER_WAY)
            (void)err_set(err, ERR_IO, "the rules are not there after a minute");
        rc = state == CAPTURE_IN_FORCE ? 0 : -1;
    }
    capture_close(c, false);
    return rc;
}

static void put_up_backstop(const char *dir, const struct capture_plan *p)
{
    struct backstop *b = backstop_new(dir);
    struct err err;

    if (backstop_apply(b, p, &err) < 0)
        log_warn("a reload of the firewall would open the guarded ports: %s", err.text);
    backstop_free(b);
}

static int read_file(const char *path, struct capture_plan *plan, struct capture_inbound *inbound,
                     struct capture_container **containers, struct err *err)
{
    struct node *root;
    struct arena a;
    struct buf text;
    bool failed;

    arena_init(&a);
    buf_init(&text, FILE_BYTES);
    failed = file_read(path, &text, err) || json_read(buf_str(&text), &a, &root, err) ||
             read_ports(root, inbound, &plan->inbound_count, err) ||
             read_containers(root, plan, containers, err) || capture_plan_check(plan, err);
    buf_done(&text);
    arena_done(&a);
    return failed ? -1 : 0;
}

/* A port that the plan has or cannot have is left out, so that it does not keep the others open. */
static void use_fallback(const struct guard_fallback *fallback, struct capture_plan *plan,
                         struct capture_inbound *inbound)
{
    uint16_t ports[CAPTURE_INBOUND_MAX];
    size_t count = fallback->list(fallback->arg, ports, COUNT(ports));
    struct err ignored;

    for (size_t i = 0; i < count && plan->inbound_count < CAPTURE_INBOUND_MAX; i++) {
        inbound[plan->inbound_count++] = (struct capture_inbound){ports[i], CAPTURE_GUARDED};
        if (capture_plan_check(plan, &ignored))
            plan->inbound_count--;
    }
}

/* A file in a folder that cannot be searched is unreadable, not absent. */
static bool is_absent(const struct state_dir *files, const char *name)
{
    char path[PATH_MAX];

    return access(state_file_path(files, name, path), F_OK) < 0 && errno == ENOENT;
}

enum folder { FOLDER_UNUSED, FOLDER_OUTDATED, FOLDER_CURRENT };

static enum folder judge_folder(const char *dir)
{
    struct state_dir *files = state_dir_new(dir);
    enum folder verdict = FOLDER_CURRENT;

    if (state_dir_is_outdated(files))
        verdict = FOLDER_OUTDATED;
    else if (is_absent(files, guard_file.name) && is_absent(files, "state.json"))
        verdict = FOLDER_UNUSED;
    state_dir_free(files);
    return verdict;
}

int guard_restore(const char *dir, enum capture_mode mode, const struct guard_fallback *fallback,
                  struct capture_plan *plan, struct err *err)
{
    const enum folder folder = judge_folder(dir);
    struct capture_container *containers = NULL;
    struct capture_inbound *inbound;
    struct err damage;
    char path[4096];
    bool is_damaged;
    int rc = 0;

    guard_path(dir, path, sizeof(path));
    if (mode == CAPTURE_OFF || folder == FOLDER_UNUSED)
        return 0;
    inbound = mem_alloc(CAPTURE_INBOUND_MAX * sizeof(*inbound));
    plan->only_guard = true;
    plan->inbound = inbound;
    is_damaged = read_file(path, plan, inbound, &containers, &damage) < 0;
    if (is_damaged)
        plan->inbound_count = 0;
    else if (folder == FOLDER_OUTDATED)
        (void)err_set(&damage, ERR_IO, "the agent could not save its latest state");
    is_damaged |= folder == FOLDER_OUTDATED;
    if (is_damaged)
        use_fallback(fallback, plan, inbound);
    if (plan->inbound_count + plan->guarded_count > 0)
        rc = put_up(mode, plan, err);
    if (plan->inbound_count + plan->guarded_count > 0 && rc == 0)
        put_up_backstop(dir, plan);
    if (rc == 0 && is_damaged)
        rc = err_set(err, ERR_INVALID,
                     "%s cannot be used, so all ports of services.d are closed (%zu); start the "
                     "agent, which writes it anew: %s",
                     path, plan->inbound_count, damage.text);
    plan->inbound = NULL;
    plan->guarded = NULL;
    plan->guarded_count = 0;
    mem_free(containers);
    mem_free(inbound);
    return rc;
}
