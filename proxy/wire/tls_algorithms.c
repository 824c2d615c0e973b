#include "proxy/wire/tls_algorithms.h"

#include <string.h>

#include "mesh/base/bounded.h"
#include "pki/library.h"

#define SUITES_OF_13 3u

/* AES-128-GCM is first, because it is the fastest. In TLS 1.2, each suite with ECDSA is followed by
 * its twin with RSA. */
/* clang-format off */
static const struct tls_suite_row suites[TLS_SUITES_MAX] = {
    {0x1301, "TLS_AES_128_GCM_SHA256",        "TLS1-3-AES-128-GCM-SHA256"},
    {0x1302, "TLS_AES_256_GCM_SHA384",        "TLS1-3-AES-256-GCM-SHA384"},
    {0x1303, "TLS_CHACHA20_POLY1305_SHA256",  "TLS1-3-CHACHA20-POLY1305-SHA256"},
    {0xc02b, "ECDHE-ECDSA-AES128-GCM-SHA256", "TLS-ECDHE-ECDSA-WITH-AES-128-GCM-SHA256"},
    {0xc02f, "ECDHE-RSA-AES128-GCM-SHA256",   "TLS-ECDHE-RSA-WITH-AES-128-GCM-SHA256"},
    {0xc02c, "ECDHE-ECDSA-AES256-GCM-SHA384", "TLS-ECDHE-ECDSA-WITH-AES-256-GCM-SHA384"},
    {0xc030, "ECDHE-RSA-AES256-GCM-SHA384",   "TLS-ECDHE-RSA-WITH-AES-256-GCM-SHA384"},
    {0xcca9, "ECDHE-ECDSA-CHACHA20-POLY1305", "TLS-ECDHE-ECDSA-WITH-CHACHA20-POLY1305-SHA256"},
    {0xcca8, "ECDHE-RSA-CHACHA20-POLY1305",   "TLS-ECDHE-RSA-WITH-CHACHA20-POLY1305-SHA256"},
};

/* In TLS 1.2 they also bound the keys of certificates, so every curve that pki accepts is here. */
static const struct tls_group_row groups[TLS_GROUPS_MAX] = {
    {TLS_GROUP_HYBRID, "X25519MLKEM768"},
    {0x0017,           "P-256"},
    {0x001d,           "X25519"},
    {0x0018,           "P-384"},
    {0x0019,           "P-521"},
};
/* clang-format on */

/* ---- cipher suites ---- */

bool tls_suite_is_of_13(const struct tls_suite_row *s)
{
    return s < suites + SUITES_OF_13;
}

bool tls_suite_is_chacha(const struct tls_suite_row *s)
{
    return strstr(s->name, "CHACHA20") != NULL;
}

struct tls_suite tls_suite_find(const char *cipher)
{
    for (size_t i = 0; cipher && i < COUNT(suites); i++) {
        if (strcmp(suites[i].log_name, cipher) == 0)
            return (struct tls_suite){str_from(suites[i].name), suites[i].id};
    }
    return (struct tls_suite){str_from(cipher), UINT16_MAX};
}

const struct tls_suite_row *tls_algorithms_find(const struct tls_algorithms *a, unsigned suite)
{
    const struct tls_suite_row *const *s = a->suites;

    while (*s && (*s)->id != suite)
        s++;
    return *s;
}

static void add_suite(struct tls_algorithms *a, size_t *n, const struct tls_suite_row *s)
{
    if (!tls_algorithms_find(a, s->id))
        NEXT_SLOT(a->suites, *n, TLS_SUITES_MAX) = s;
}

/* Keys of the mesh are of ECDSA, so there a suite with RSA means its twin. Those of other meshes
 * may be of RSA: then it means both. */
static void add_suite_of_12(struct tls_algorithms *a, size_t *n, size_t i,
                            const struct tls_options *o, bool is_mesh)
{
    size_t ecdsa = i - (i - SUITES_OF_13) % 2;

    add_suite(a, n, &suites[is_mesh ? ecdsa : i]);
    if (is_mesh && o->authority_count > 0)
        add_suite(a, n, &suites[ecdsa + 1]);
}

static void move_chacha_to_front(const struct tls_suite_row **list, size_t count)
{
    for (size_t i = 0, moved = 0; i < count; i++) {
        const struct tls_suite_row *s = list[i];

        if (!tls_suite_is_chacha(s))
            continue;
        for (size_t k = i; k > moved; k--)
            list[k] = list[k - 1];
        list[moved++] = s;
    }
}

static void choose_suites(struct tls_algorithms *a, const struct tls_options *o, bool is_mesh)
{
    size_t n = 0;

    while (n < SUITES_OF_13)
        add_suite(a, &n, &suites[n]);
    for (struct str rest = o->ciphers, name; str_next(&rest, ' ', &name);) {
        for (size_t i = SUITES_OF_13; i < COUNT(suites); i++) {
            if (str_eq(str_from(suites[i].name), name))
                add_suite_of_12(a, &n, i, o, is_mesh);
        }
    }
    a->has_own_order = n > SUITES_OF_13;
    for (size_t i = SUITES_OF_13; i < COUNT(suites) && !a->has_own_order; i++)
        add_suite_of_12(a, &n, i, o, is_mesh);
    if (!pki_has_aes_instructions())
        move_chacha_to_front(a->suites, a->has_own_order ? SUITES_OF_13 : n);
}

/* ---- groups ---- */

_Static_assert(TLS_GROUP_KINDS == TLS_GROUPS_MAX + 1, "each group, and none");

size_t tls_group_index(uint16_t id)
{
    size_t i = 0;

    while (i < COUNT(groups) && groups[i].id != id)
        i++;
    return i;
}

const char *tls_group_name(size_t group)
{
    return group < COUNT(groups) ? groups[group].name : "none";
}

static void add_group(struct tls_algorithms *a, size_t *n, const struct tls_group_row *g)
{
    if (g->id == TLS_GROUP_HYBRID && (a->max_version < 13 || !tls_has_hybrid_group()))
        return;
    for (size_t i = 0; i < *n; i++) {
        if (a->groups[i] == g)
            return;
    }
    NEXT_SLOT(a->groups, *n, TLS_GROUPS_MAX) = g;
}

static int refuse_hybrid_group(const struct tls_algorithms *a, struct err *err)
{
    if (a->max_version < 13)
        return err_set(err, ERR_INVALID,
                       "ecdhCurves allows only X25519MLKEM768, which needs TLS 1.3");
    return err_set(err, ERR_INVALID,
                   "ecdhCurves allows only X25519MLKEM768, which %s lacks; it needs weft's build "
                   "with OpenSSL 3.5 or later",
                   pki_library());
}

static int choose_groups(struct tls_algorithms *a, const struct tls_options *o, struct err *err)
{
    size_t n = 0;

    for (struct str rest = o->curves, name; str_next(&rest, ' ', &name);) {
        for (size_t i = 0; i < COUNT(groups); i++) {
            if (str_eq(str_from(groups[i].name), name))
                add_group(a, &n, &groups[i]);
        }
    }
    if (n == 0 && str_has_word(o->curves, str_from(groups[0].name)))
        return refuse_hybrid_group(a, err);
    if (n == 1 && a->groups[0]->id == TLS_GROUP_HYBRID)
        a->min_version = 13; /* or a session of TLS 1.2 could still be resumed */
    if (n > 0 && (o->peer == TLS_PEER_NONE || a->min_version == 13))
        return 0;
    /* Without a list, all. After a list, the curves that a certificate of TLS 1.2 may have. */
    for (size_t i = n > 0; i < COUNT(groups); i++)
        add_group(a, &n, &groups[i]);
    return 0;
}

int tls_algorithms_choose(struct tls_algorithms *a, const struct tls_options *o, bool is_mesh,
                          struct err *err)
{
    unsigned low = o->min_version ? o->min_version : 12;
    unsigned high = o->max_version ? o->max_version : MAX(low, 12);

    if (low < 12 || high > 13 || low > high)
        return err_set(err, ERR_INVALID, "TLS versions are 12 or 13, not %u to %u", low, high);
    *a = (struct tls_algorithms){.min_version = low, .max_version = high};
    choose_suites(a, o, is_mesh);
    return choose_groups(a, o, err);
}
