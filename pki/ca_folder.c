/* The authority's folder on one server: the root's key, and copies of the certificates. */
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "mesh/base/mem.h"
#include "mesh/base/secret.h"
#include "mesh/base/text.h"
#include "mesh/os/file.h"
#include "pki/ca_parts.h"
#include "pki/key_lock.h"

#define NEXT_KEY       "next-root-" /* CHANGE-PIN.key */
#define NAME_PIN_BYTES 8u

static const char *const key_suffixes[] = {".key", NULL};

int ca_path(char out[CA_PATH_MAX], const char *dir, const char *name, struct err *err)
{
    if (snprintf(out, CA_PATH_MAX, "%s/%s", dir, name) >= CA_PATH_MAX)
        return err_set(err, ERR_INVALID, "the folder's name is too long");
    return 0;
}

bool ca_has_file(const char *dir, const char *name)
{
    char path[CA_PATH_MAX];
    struct err ignored; /* too long: nothing is there */

    return ca_path(path, dir, name, &ignored) == 0 && !file_is_absent(path);
}

int ca_read_text(const char *dir, const char *name, struct buf *out, struct err *err)
{
    char path[CA_PATH_MAX];

    return ca_path(path, dir, name, err) != 0 ? -1 : file_read(path, out, err);
}

int ca_write_text(const char *dir, const char *name, struct str text, struct err *err)
{
    char path[CA_PATH_MAX];

    if (ca_path(path, dir, name, err) || file_mkdirs(dir, 0700, err))
        return -1;
    return file_write(path, text, str_ends(str_from(name), STR(".key")) ? 0600 : 0644, err);
}

int ca_remove(const char *dir, const char *name, struct err *err)
{
    char path[CA_PATH_MAX];

    if (ca_path(path, dir, name, err))
        return -1;
    return unlink(path) && errno != ENOENT ? err_errno(err, ERR_IO, "cannot remove %s", path) : 0;
}

int ca_move(const char *dir, const char *name, const char *to_dir, const char *to_name,
            struct err *err)
{
    char from[CA_PATH_MAX], to[CA_PATH_MAX];

    if (ca_path(from, dir, name, err) || ca_path(to, to_dir, to_name, err))
        return -1;
    if (!file_is_absent(from) && rename(from, to))
        return err_errno(err, ERR_IO, "cannot move %s to %s", from, to);
    return 0;
}

/* ---- keys ---- */

static int read_key_text(const char *dir, const char *name, char *text, size_t *n, struct err *err)
{
    char path[CA_PATH_MAX];

    return ca_path(path, dir, name, err) ? -1 : key_read(path, text, KEY_LOCK_PEM_MAX, n, err);
}

int ca_read_key(const char *dir, const char *name, struct secret *out, struct err *err)
{
    char *text = mem_zalloc(KEY_LOCK_PEM_MAX);
    size_t n = 0;
    int rc = read_key_text(dir, name, text, &n, err);

    if (rc == 0)
        buf_add(&out->buf, (struct str){text, n});
    key_wipe(text, KEY_LOCK_PEM_MAX);
    mem_free(text);
    return rc;
}

int ca_write_key(const char *dir, const char *name, const struct key *k, struct str passphrase,
                 struct err *err)
{
    struct secret pem;
    int rc;

    secret_init(&pem, KEY_LOCK_PEM_MAX);
    rc = key_lock(k, passphrase, &pem, err) ? -1 : ca_write_text(dir, name, secret_str(&pem), err);
    secret_done(&pem);
    return rc;
}

static int protect_file(const char *dir, const char *name, struct str from, struct str to,
                        struct ca_protected *done, struct err *err)
{
    char *text = mem_zalloc(KEY_LOCK_PEM_MAX);
    struct secret pem;
    size_t n = 0;
    int rc = 0;

    secret_init(&pem, KEY_LOCK_PEM_MAX);
    if (read_key_text(dir, name, text, &n, err) ||
        ca_protect_key((struct str){text, n}, from, to, &pem, err)) {
        rc = err_wrap(err, "%s/%s", dir, name);
        if (done->skips_unreadable) {
            done->unreadable = *err;
            rc = 0;
        }
    } else if (pem.buf.n && ca_write_text(dir, name, secret_str(&pem), err)) {
        rc = err_wrap(err, "%s/%s", dir, name);
    } else if (pem.buf.n) {
        done->changed++;
    }
    secret_done(&pem);
    key_wipe(text, KEY_LOCK_PEM_MAX);
    mem_free(text);
    return rc;
}

int ca_protect_folder(const char *dir, struct str from, struct str to, struct ca_protected *done,
                      struct err *err)
{
    char **names = NULL;
    size_t count = 0;
    int rc = file_is_absent(dir) ? 0 : file_list(dir, key_suffixes, &names, &count, err);

    for (size_t i = 0; i < count && rc == 0; i++)
        rc = protect_file(dir, names[i], from, to, done, err);
    file_list_free(names, count);
    return rc;
}

/* ---- following the record ---- */

void ca_next_key_name(char out[CA_NEXT_KEY_NAME_MAX], uint64_t change,
                      const uint8_t pin[HASH_BYTES])
{
    struct buf hex;

    buf_init(&hex, 2 * NAME_PIN_BYTES + 1);
    hex_encode(&hex, pin, NAME_PIN_BYTES);
    (void)snprintf(out, CA_NEXT_KEY_NAME_MAX, NEXT_KEY "%llu-%.*s.key", (unsigned long long)change,
                   STR_ARG(buf_str(&hex)));
    buf_done(&hex);
}

bool ca_first_pin(struct str pem, uint8_t pin[HASH_BYTES])
{
    struct err ignored;
    struct cert_chain *chain = cert_parse(pem, &ignored);
    struct cert_info info;
    bool has = chain && cert_describe(chain, 0, &info, &ignored) == 0;

    if (has)
        memcpy(pin, info.pin, HASH_BYTES);
    cert_free(chain);
    return has;
}

static bool is_retired(const struct ca *ca, const uint8_t pin[HASH_BYTES])
{
    const size_t digits = 2 * (size_t)HASH_BYTES;
    uint8_t one[HASH_BYTES];

    for (size_t at = 0; at + digits <= ca->state.retired.n; at += digits) {
        if (hex_decode((struct str){ca->state.retired.p + at, digits}, one, sizeof(one)) &&
            hash_eq(one, pin))
            return !hash_eq(pin, ca->current->root.pin);
    }
    return false;
}

/* The copy of root.crt says whose key root.key is. So a replaced root's key goes before it. */
static int write_copy(const struct ca *ca, enum ca_text which, struct err *err)
{
    const char *name = ca_text_names[which];
    uint8_t pin[HASH_BYTES];
    struct err absent;
    struct buf old;
    int rc = 0;

    buf_init(&old, CA_PEM_MAX);
    if (ca_read_text(ca->dir, name, &old, &absent))
        buf_clear(&old);
    if (!str_eq(buf_str(&old), ca->state.texts[which])) {
        if (which == CA_ROOTS && ca_first_pin(buf_str(&old), pin) && is_retired(ca, pin))
            rc = ca_remove(ca->dir, CA_ROOT_KEY, err);
        if (rc == 0)
            rc = ca_write_text(ca->dir, name, ca->state.texts[which], err);
    }
    buf_done(&old);
    return rc;
}

static bool is_key_of(const struct authority *a, const char *name, uint64_t change)
{
    char wanted[CA_NEXT_KEY_NAME_MAX];

    if (!a)
        return false;
    ca_next_key_name(wanted, change, a->root.pin);
    return strcmp(name, wanted) == 0;
}

/* A key whose change is still to come stays: its record may be on the way to the store. */
static int settle_next_key(const struct ca *ca, const char *name, struct err *err)
{
    struct str rest = str_from(name), number;
    uint64_t change;

    if (!str_starts(rest, STR(NEXT_KEY)))
        return 0;
    rest = str_sub(rest, strlen(NEXT_KEY), rest.n);
    if (!str_cut(&rest, '-', &number) || !str_uint(number, 0, UINT64_MAX, &change))
        return 0;
    if (is_key_of(ca->current, name, change))
        return ca_move(ca->dir, name, ca->dir, CA_ROOT_KEY, err);
    if (is_key_of(ca->next, name, change) || change > ca->state.change)
        return 0;
    return ca_remove(ca->dir, name, err);
}

int ca_write_folder(const struct ca *ca, struct err *err)
{
    char **names = NULL;
    size_t count = 0;
    int rc = 0;

    if (write_copy(ca, CA_ROOTS, err) || write_copy(ca, CA_ISSUER, err) ||
        file_list(ca->dir, key_suffixes, &names, &count, err))
        return -1;
    for (size_t i = 0; i < count && rc == 0; i++)
        rc = settle_next_key(ca, names[i], err);
    file_list_free(names, count);
    return rc ? -1 : ca_remove_duplicate_key(ca, err);
}
