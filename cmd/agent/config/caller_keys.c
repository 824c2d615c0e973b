#include "cmd/agent/config/caller_keys.h"

#include <string.h>
#include <unistd.h>

#include "cmd/agent/config/account_cache.h"
#include "mesh/base/mem.h"
#include "mesh/os/account.h"
#include "proxy/worker/owner.h"

/* Limit (Documents): Size of the name in `unit`. If exceeded: The file is refused. */
#define UNIT_MAX 255u /* systemd's limit */
#define USER_MAX (CALLER_KEY_NOBODY - 1)

/* The search path for units, in order of precedence. */
static const char *const unit_folders[] = {
    "/etc/systemd/system.control",  "/run/systemd/system.control",   "/run/systemd/transient",
    "/run/systemd/generator.early", "/etc/systemd/system",           "/run/systemd/system",
    "/run/systemd/generator",       "/usr/local/lib/systemd/system", "/usr/lib/systemd/system",
    "/lib/systemd/system",          "/run/systemd/generator.late",
};

static const char *const unit_kinds[] = {".service", ".scope", ".slice"};

/* ---- users ---- */

/* The users in /etc/passwd, who cannot be one that the directory has not told us. */
static void list_other_users(struct caller_key *k, struct arena *a)
{
    struct account_ids local = account_local_uids();

    k->other_users = ARENA_ARRAY(a, local.count + 1, uint32_t);
    k->other_user_count = local.count;
    for (size_t i = 0; i < local.count; i++)
        k->other_users[i] = local.items[i];
    mem_free(local.items);
}

static int find_user(struct caller_key *k, bool may_wait, struct arena *a, struct err *err)
{
    const bool was_unknown = k->is_user_unknown;
    int rc = (may_wait ? account_cache_user : account_cache_poll_user)(k->user_name, &k->user, err);

    if (rc)
        k->user = CALLER_KEY_NOBODY;
    k->is_user_unknown = rc && err->code != ERR_MISSING;
    if (k->is_user_unknown && !was_unknown)
        list_other_users(k, a);
    return rc;
}

bool caller_keys_find_users(struct local_service *services, size_t count, struct arena *a)
{
    bool has_changed = false;

    for (size_t i = 0; i < count; i++) {
        struct caller_key *k = &services[i].calls;
        const struct caller_key before = *k;
        struct err err; /* `weft status` reports the state of the key */

        if (k->has_user)
            (void)find_user(k, false, a, &err);
        has_changed |= k->user != before.user || k->is_user_unknown != before.is_user_unknown;
    }
    return has_changed;
}

static bool has_number(const uint32_t *list, size_t count, uint32_t x)
{
    for (size_t i = 0; i < count; i++) {
        if (list[i] == x)
            return true;
    }
    return false;
}

size_t caller_keys_list_users(const struct local_service *services, size_t count, uint32_t *out)
{
    size_t n = 0;

    for (size_t i = 0; i < count; i++) {
        const struct caller_key *k = &services[i].calls;

        if (k->has_user && k->user < USER_MAX && !has_number(out, n, k->user))
            out[n++] = k->user;
    }
    return n;
}

/* ---- units ---- */

static bool has_kind(struct str unit)
{
    for (size_t i = 0; i < COUNT(unit_kinds); i++) {
        if (str_ends(unit, str_from(unit_kinds[i])))
            return true;
    }
    return false;
}

static bool is_unit_name(struct str s)
{
    static const char others[] = ":-_.\\@";

    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];

        if (!((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
              (c && strchr(others, c))))
            return false;
    }
    return s.n > 0 && s.n <= UNIT_MAX && s.p[0] != '.' && s.p[0] != '@';
}

/* Find the unit's file in a folder. If it is a symbolic link, the unit runs under the name of the
 * target, unless that is its template. */
static bool find_file(const char *folder, struct str unit, struct arena *a, struct str *out)
{
    struct str path = arena_printf(a, "%s/%.*s", folder, STR_ARG(unit)), last;
    char target[1024];
    ssize_t n;

    if (access(path.p, F_OK) != 0)
        return false;
    n = readlink(path.p, target, sizeof(target));
    if (n > 0 && (size_t)n < sizeof(target)) {
        struct str rest = {target, (size_t)n};

        while (str_next(&rest, '/', &last))
            ;
        if (has_kind(last) && is_unit_name(last) && !owner_names_unit(last, unit))
            *out = arena_str(a, last);
    }
    return true;
}

/* Return "db@.service" for "db@main.service", or an empty text if the unit is not an instance. */
static struct str template_of(struct str unit, struct arena *a)
{
    const char *at = memchr(unit.p, '@', unit.n);
    size_t dot = unit.n;

    while (dot > 0 && unit.p[dot - 1] != '.')
        dot--;
    if (!at || dot == 0)
        return STR_NONE;
    return arena_printf(a, "%.*s.%.*s", STR_ARG(str_sub(unit, 0, (size_t)(at - unit.p) + 1)),
                        STR_ARG(str_sub(unit, dot, unit.n)));
}

static bool find_unit(struct arena *a, struct str *unit)
{
    struct str template = template_of(*unit, a), ignored;

    for (size_t i = 0; i < COUNT(unit_folders); i++) {
        if (find_file(unit_folders[i], *unit, a, unit) ||
            (template.n && find_file(unit_folders[i], template, a, &ignored)))
            return true;
    }
    return owner_has_unit(*unit);
}

static void read_unit(struct str file, const struct settings_section *at, struct arena *a,
                      struct findings *f, struct caller_key *k)
{
    const struct str written = k->unit;
    const char *why = owner_why_no_units();

    k->is_unit_unknown = why != NULL;
    if (!has_kind(written))
        k->unit = arena_printf(a, "%.*s.service", STR_ARG(written));
    if (!is_unit_name(k->unit))
        settings_report(f, file, at, "unit", FIND_VALUE,
                        "service %.*s: \"%.*s\" is not the name of a unit", STR_ARG(at->name),
                        STR_ARG(written));
    else if (!find_unit(a, &k->unit))
        settings_report(f, file, at, "unit", FIND_REFERENCE,
                        "service %.*s: this host has no unit %.*s", STR_ARG(at->name),
                        STR_ARG(k->unit));
    else if (why)
        settings_report(f, file, at, "unit", FIND_REFERENCE,
                        "service %.*s: the calls of %.*s cannot be identified, because %s",
                        STR_ARG(at->name), STR_ARG(k->unit), why);
}

/* ---- containers ---- */

/* It begins with a letter, so that a mistyped address is no name. */
static bool is_container_name(struct str s)
{
    for (size_t i = 0; i < s.n; i++) {
        char c = s.p[i];

        if (!(c >= 'a' && c <= 'z') && !(c >= 'A' && c <= 'Z') &&
            !(i > 0 && c && strchr("0123456789_.-", c)))
            return false;
    }
    return s.n > 0;
}

static size_t count_items(struct str list)
{
    size_t n = 1;

    for (size_t i = 0; i < list.n; i++)
        n += list.p[i] == ',';
    return n;
}

int caller_check_containers(struct str s, struct err *err)
{
    struct str item;

    while (str_next(&s, ',', &item)) {
        struct cidr block;

        if (!cidr_parse(str_trim(item), &block) && !is_container_name(str_trim(item)))
            return err_set(err, ERR_INVALID,
                           "\"%.*s\" is not the name of a container, an address or a block of "
                           "addresses, such as 172.20.0.0/24",
                           STR_ARG(str_trim(item)));
    }
    return 0;
}

bool caller_has_container_names(struct str list)
{
    struct str item;

    while (str_next(&list, ',', &item)) {
        if (is_container_name(str_trim(item)))
            return true;
    }
    return false;
}

bool caller_names_container(struct str list, struct str name)
{
    struct str item;

    while (is_container_name(name) && str_next(&list, ',', &item)) {
        if (str_eq(str_trim(item), name))
            return true;
    }
    return false;
}

void caller_read_containers(struct str list, size_t more, struct arena *a, struct caller_key *out)
{
    struct str item;

    out->containers = ARENA_ARRAY(a, count_items(list) + more, struct cidr);
    out->container_count = 0;
    while (str_next(&list, ',', &item))
        out->container_count += cidr_parse(str_trim(item), &out->containers[out->container_count]);
}

/* ---- interface ---- */

void caller_key_read(const struct caller_values *w, struct str file,
                     const struct settings_section *at, struct arena *a, struct findings *f,
                     struct caller_key *out)
{
    *out = (struct caller_key){.user_name = w->run_as, .unit = w->unit};
    if ((w->run_as.n || w->unit.n || w->containers.n) && !owner_is_told())
        settings_report(
            f, file, at,
            w->run_as.n ? "run_as"
            : w->unit.n ? "unit"
                        : "containers",
            FIND_UNSUPPORTED,
            "this kernel does not tell who owns a connection: it needs the module tcp_diag");
    if (w->run_as.n) {
        struct err err;

        out->has_user = true;
        if (find_user(out, true, a, &err))
            settings_report(f, file, at, "run_as", FIND_REFERENCE, "service %.*s: %s",
                            STR_ARG(at->name), err.text)
                ->hint = out->is_user_unknown
                             ? STR("try again when the user directory answers, or write the number")
                             : STR("for a unit with DynamicUser, write unit in place of run_as");
    }
    if (w->unit.n)
        read_unit(file, at, a, f, out);
    if (w->containers.n)
        caller_read_containers(w->containers, 0, a, out);
    out->is_set = w->run_as.n || w->unit.n || w->containers.n;
}

static bool has_same_user(const struct caller_key *a, const struct caller_key *b)
{
    if (!a->has_user || !b->has_user)
        return a->has_user == b->has_user;
    return a->user == b->user &&
           (a->user != CALLER_KEY_NOBODY || str_eq(a->user_name, b->user_name));
}

static bool has_block(const struct caller_key *k, const struct cidr *block)
{
    for (size_t i = 0; i < k->container_count; i++) {
        if (k->containers[i].bits == block->bits && addr_eq(&k->containers[i].base, &block->base))
            return true;
    }
    return false;
}

void caller_key_compare(const struct local_service *s, const struct local_service *others,
                        size_t count, struct str file, const struct settings_section *at,
                        struct findings *f)
{
    const struct caller_key *k = &s->calls;

    for (size_t i = 0; i < count; i++) {
        const struct caller_key *o = &others[i].calls;

        if (str_eq(others[i].name, s->name) && str_eq(others[i].ns, s->ns)) /* another instance */
            continue;
        if ((k->has_user || k->unit.n) && has_same_user(k, o) && str_eq(k->unit, o->unit)) {
            settings_report(f, file, at, k->has_user ? "run_as" : "unit", FIND_CONFLICT,
                            "service %.*s: these callers are service %.*s already",
                            STR_ARG(at->name), STR_ARG(others[i].name))
                ->hint =
                s->jwts.count || s->has_workload_api || others[i].jwts.count ||
                        others[i].has_workload_api
                    ? STR("a service with jwt.NAME or workload_api needs a user of its own")
                : k->unit.n ? STR_NONE
                            : STR("where both run as one user, tell them apart by unit");
            return;
        }
        for (size_t n = 0; n < k->container_count; n++) {
            if (has_block(o, &k->containers[n])) {
                settings_report(f, file, at, "containers", FIND_CONFLICT,
                                "service %.*s: these containers are service %.*s already",
                                STR_ARG(at->name), STR_ARG(others[i].name));
                return;
            }
        }
    }
}
