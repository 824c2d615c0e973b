#include "mesh/os/account.h"

#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdio.h>
#include <string.h>

#include "mesh/base/limits.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"

#define FIRST_PERSON    1000u
#define ENTRY_BYTES     4096u
#define ENTRY_BYTES_MAX (64u << 20) /* a group's entry lists all its members */

/* One question about a user or a group. */
struct query {
    const char *name; /* NULL: by `uid` */
    uint32_t uid;
    FILE *file;
    struct account found; /* of a group, only `gid` */
    bool is_found;
};

/* Returns 0, or an errno; ERANGE if it needs more room. */
typedef int ask_fn(struct query *q, char *room, size_t size);

static void take_user(struct query *q, const struct passwd *user)
{
    q->is_found = true;
    q->found = (struct account){.uid = user->pw_uid, .gid = user->pw_gid};
    (void)snprintf(q->found.name, sizeof(q->found.name), "%s", user->pw_name); /* may be cut */
}

static int ask_user(struct query *q, char *room, size_t size)
{
    struct passwd entry, *found = NULL;
    int error = q->name ? getpwnam_r(q->name, &entry, room, size, &found)
                        : getpwuid_r(q->uid, &entry, room, size, &found);

    if (found)
        take_user(q, found);
    return error;
}

static int ask_group(struct query *q, char *room, size_t size)
{
    struct group entry, *found = NULL;
    int error = getgrnam_r(q->name, &entry, room, size, &found);

    q->is_found = found != NULL;
    q->found.gid = found ? found->gr_gid : 0;
    return error;
}

static int scan_users(struct query *q, char *room, size_t size)
{
    struct passwd entry, *found;
    int error = 0;

    if (fseek(q->file, 0, SEEK_SET) != 0)
        return errno;
    while (!q->is_found && (error = fgetpwent_r(q->file, &entry, room, size, &found)) == 0) {
        if (q->name ? strcmp(entry.pw_name, q->name) == 0 : entry.pw_uid == q->uid)
            take_user(q, &entry);
    }
    return error == ENOENT ? 0 : error;
}

static int scan_groups(struct query *q, char *room, size_t size)
{
    struct group entry, *found;
    int error = 0;

    if (fseek(q->file, 0, SEEK_SET) != 0)
        return errno;
    while (!q->is_found && (error = fgetgrent_r(q->file, &entry, room, size, &found)) == 0) {
        q->is_found = str_eq(str_from(entry.gr_name), str_from(q->name));
        q->found.gid = entry.gr_gid;
    }
    return error == ENOENT ? 0 : error;
}

static int answer(struct query *q, ask_fn *ask, const char *what, struct err *err)
{
    char digits[16];
    const char *name = q->name ? q->name : digits;
    int error = ERANGE;

    for (size_t size = ENTRY_BYTES; error == ERANGE && size <= ENTRY_BYTES_MAX; size *= 4) {
        char *room = mem_alloc(size);

        error = ask(q, room, size);
        mem_free(room);
    }
    if (q->is_found)
        return 0;
    (void)snprintf(digits, sizeof(digits), "%u", q->uid); /* it fits */
    if (error == 0)
        return err_set(err, ERR_MISSING, "this host has no %s \"%s\"", what, name);
    errno = error;
    return err_errno(err, ERR_IO, "cannot look up the %s \"%s\"", what, name);
}

static int answer_from(const char *path, struct query *q, ask_fn *scan, const char *what,
                       struct err *err)
{
    int rc;

    q->file = fopen(path, "re");
    if (!q->file)
        return err_errno(err, errno == ENOENT ? ERR_MISSING : ERR_IO, "cannot open %s", path);
    rc = answer(q, scan, what, err);
    (void)fclose(q->file); /* it was only read */
    return rc;
}

static int find_user(struct query q, bool is_local, struct account *out, struct err *err)
{
    if (is_local ? answer_from("/etc/passwd", &q, scan_users, "user", err)
                 : answer(&q, ask_user, "user", err))
        return -1;
    *out = q.found;
    return 0;
}

static int find_group(struct query q, bool is_local, uint32_t *gid, struct err *err)
{
    if (is_local ? answer_from("/etc/group", &q, scan_groups, "group", err)
                 : answer(&q, ask_group, "group", err))
        return -1;
    *gid = q.found.gid;
    return 0;
}

int account_find_user(const char *name, struct account *out, struct err *err)
{
    return find_user((struct query){.name = name}, false, out, err);
}

int account_find_uid(uint32_t uid, struct account *out, struct err *err)
{
    return find_user((struct query){.uid = uid}, false, out, err);
}

int account_find_group(const char *name, uint32_t *gid, struct err *err)
{
    return find_group((struct query){.name = name}, false, gid, err);
}

int account_local_user(const char *name, struct account *out, struct err *err)
{
    return find_user((struct query){.name = name}, true, out, err);
}

int account_local_uid(uint32_t uid, struct account *out, struct err *err)
{
    return find_user((struct query){.uid = uid}, true, out, err);
}

int account_local_group(const char *name, uint32_t *gid, struct err *err)
{
    return find_group((struct query){.name = name}, true, gid, err);
}

static bool is_local_source(struct str source)
{
    static const char *const local[] = {"files", "compat", "systemd",    "altfiles",  "usrfiles",
                                        "db",    "cache",  "extrausers", "mymachines"};

    for (size_t i = 0; i < COUNT(local); i++) {
        if (str_eq(source, str_from(local[i])))
            return true;
    }
    return false;
}

/* `sources` is the rest of a line, with actions in brackets. */
static bool has_source_after_directory(char *sources)
{
    bool has_directory = false, is_action = false;
    char *state;

    sources[strcspn(sources, "#")] = 0;
    for (char *word = strtok_r(sources, " \t\r", &state); word;
         word = strtok_r(NULL, " \t\r", &state)) {
        is_action |= word[0] == '[';
        if (!is_action && has_directory)
            return true;
        has_directory |= !is_action && !is_local_source(str_from(word));
        is_action &= !strchr(word, ']');
    }
    return false;
}

bool account_hides_failures(const char *database)
{
    struct str rest = STR_NONE, line, name;
    bool hides = false;
    struct buf text;
    struct err err; /* without the file there is no directory */

    buf_init(&text, 1u << 20);
    if (file_read("/etc/nsswitch.conf", &text, &err) == 0)
        rest = buf_str(&text);
    while (str_next(&rest, '\n', &line)) {
        if (str_cut(&line, ':', &name) && str_eq(str_trim(name), str_from(database))) {
            char *sources = str_dup(line);

            hides = has_source_after_directory(sources);
            mem_free(sources);
        }
    }
    buf_done(&text);
    return hides;
}

struct account_ids account_find_groups(const struct account *user)
{
    gid_t *groups = NULL;
    int count = 64, room;

    do { /* a call that fails stores the number that it needs */
        room = count;
        groups = mem_realloc(groups, (size_t)room * sizeof(*groups));
    } while (getgrouplist(user->name, user->gid, groups, &count) < 0 && count > room);
    return (struct account_ids){groups, (size_t)MIN(count, room)};
}

struct account_ids account_local_uids(void)
{
    const size_t size = 16 * (size_t)ENTRY_BYTES;
    FILE *file = fopen("/etc/passwd", "re");
    struct account_ids ids = {0};
    struct passwd entry, *found;
    char *room = mem_alloc(size);

    while (file && fgetpwent_r(file, &entry, room, size, &found) == 0) {
        if ((ids.count & (ids.count + 1)) == 0) /* full at 0, 1, 3, 7, ... */
            ids.items = mem_realloc(ids.items, (2 * ids.count + 1) * sizeof(*ids.items));
        ids.items[ids.count++] = entry.pw_uid;
    }
    if (file)
        (void)fclose(file); /* it was only read */
    mem_free(room);
    return ids;
}

bool account_ids_has(const struct account_ids *ids, uint32_t id)
{
    for (size_t i = 0; i < ids->count; i++) {
        if (ids->items[i] == id)
            return true;
    }
    return false;
}

/* ---- kinds of accounts ---- */

/* The last line of a key counts. */
static uint32_t read_setting(struct str settings, struct str key, uint32_t otherwise)
{
    uint64_t value = otherwise;

    for (struct str line; str_next(&settings, '\n', &line);) {
        uint64_t number;

        line = str_trim(line);
        if (str_starts(line, key) &&
            str_uint(str_trim(str_sub(line, key.n, line.n)), 1, INT32_MAX, &number))
            value = number;
    }
    return (uint32_t)value;
}

uint32_t account_first_person(struct str settings)
{
    const uint32_t first = read_setting(settings, STR("UID_MIN"), FIRST_PERSON);
    const uint32_t last_system = read_setting(settings, STR("SYS_UID_MAX"), first - 1);

    return MIN(first, last_system + 1);
}

uint32_t account_read_first_person(void)
{
    struct err absent; /* the defaults apply */
    struct buf settings;
    uint32_t first;

    buf_init(&settings, LIMIT_API_BODY_BYTES);
    if (file_read(ACCOUNT_SETTINGS, &settings, &absent))
        buf_clear(&settings);
    first = account_first_person(buf_str(&settings));
    buf_done(&settings);
    return first;
}

bool account_is_person(uint32_t uid, uint32_t first_person)
{
    return uid >= first_person && uid != ACCOUNT_NOBODY &&
           (uid < ACCOUNT_DYNAMIC_FIRST || uid > ACCOUNT_DYNAMIC_LAST);
}
