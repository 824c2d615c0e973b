#include "cmd/agent/capture/guard.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "cmd/agent/capture/backstop.h"
#include "mesh/base/mem.h"
#include "mesh/format/json.h"
#include "mesh/format/json_writer.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"

#define FILE_BYTES (64u << 10)
#define SETTLE_MS  60000

static void guard_path(const char *dir, char *out, size_t n)
{
    (void)snprintf(out, n, "%s/guard.json", dir);
}

/* ---- storing ---- */

int guard_store(const char *dir, const struct capture_plan *p, struct err *err)
{
    struct buf text, had;
    struct json_writer w = json_writer(&text);
    struct err none;
    char path[4096];
    int rc = 0;

    guard_path(dir, path, sizeof(path));
    buf_init(&text, FILE_BYTES);
    buf_init(&had, FILE_BYTES);
    json_object(&w, NULL);
    json_array(&w, "strict");
    for (size_t i = 0; i < p->inbound_count; i++) {
        if (p->inbound[i].access != CAPTURE_OPEN)
            json_uint(&w, NULL, p->inbound[i].port);
    }
    json_end(&w);
    json_uint(&w, "markMask", p->marks.mask);
    json_end(&w);
    buf_addc(&text, '\n');
    if (file_read(path, &had, &none) || !str_eq(buf_str(&had), buf_str(&text)))
        rc = file_write(path, buf_str(&text), 0600, err);
    buf_done(&text);
    buf_done(&had);
    return rc;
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
                     struct err *err)
{
    struct node *root;
    struct arena a;
    struct buf text;
    bool failed;

    arena_init(&a);
    buf_init(&text, FILE_BYTES);
    failed = file_read(path, &text, err) || json_read(buf_str(&text), &a, &root, err) ||
             read_ports(root, inbound, &plan->inbound_count, err) || capture_plan_check(plan, err);
    buf_done(&text);
    arena_done(&a);
    return failed ? -1 : 0;
}

/* A port that cannot be in a plan is left out, so that it does not keep the others open. */
static void use_fallback(const struct guard_fallback *fallback, struct capture_plan *plan,
                         struct capture_inbound *inbound)
{
    uint16_t ports[CAPTURE_INBOUND_MAX];
    size_t count = fallback->list(fallback->arg, ports, COUNT(ports));
    struct err ignored;

    plan->inbound_count = 0;
    for (size_t i = 0; i < count; i++) {
        inbound[plan->inbound_count++] = (struct capture_inbound){ports[i], CAPTURE_GUARDED};
        if (capture_plan_check(plan, &ignored))
            plan->inbound_count--;
    }
}

int guard_restore(const char *dir, enum capture_mode mode, const struct guard_fallback *fallback,
                  struct capture_plan *plan, struct err *err)
{
    struct capture_inbound *inbound;
    struct err damage;
    char path[4096];
    bool is_damaged;
    int rc = 0;

    guard_path(dir, path, sizeof(path));
    /* A file in a folder that cannot be searched is unreadable, not absent. */
    if (mode == CAPTURE_OFF || (access(path, F_OK) < 0 && errno == ENOENT))
        return 0;
    inbound = mem_alloc(CAPTURE_INBOUND_MAX * sizeof(*inbound));
    plan->only_guard = true;
    plan->inbound = inbound;
    is_damaged = read_file(path, plan, inbound, &damage) < 0;
    if (is_damaged)
        use_fallback(fallback, plan, inbound);
    if (plan->inbound_count)
        rc = put_up(mode, plan, err);
    if (plan->inbound_count && rc == 0)
        put_up_backstop(dir, plan);
    if (rc == 0 && is_damaged)
        rc = err_set(err, ERR_INVALID,
                     "%s cannot be used, so all ports of services.d are closed (%zu); start the "
                     "agent, which writes it anew: %s",
                     path, plan->inbound_count, damage.text);
    plan->inbound = NULL;
    mem_free(inbound);
    return rc;
}
