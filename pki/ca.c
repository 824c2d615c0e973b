#include "pki/ca.h"

#include <stdlib.h>
#include <string.h>

#include "mesh/base/bounded.h"
#include "mesh/base/mem.h"
#include "mesh/os/file.h"
#include "mesh/os/log.h"
#include "mesh/schema/identity.h"
#include "pki/ca_parts.h"
#include "pki/cert_write.h"

/* The server sends its leaf, the authorities, the root or its cross-certificate, and the former root. */
_Static_assert(1 + AUTHORITY_CHAIN_MAX + 2 <= CERT_CHAIN_MAX, "the server's chain must be accepted");

#define STAGE_PATIENCE_MS (7 * CA_DAY_MS) /* for which a rotation silences the warnings */

/* ---- creating ---- */

static int refuse_existing(const char *dir, struct err *err)
{
    static const char *const names[] = {"root.crt", "root.key", "issuer.crt", "issuer.key"};

    for (size_t i = 0; i < COUNT(names); i++) {
        if (ca_has_file(dir, names[i]))
            return err_set(err, ERR_CONFLICT, "%s/%s exists: there is an authority here already", dir, names[i]);
    }
    return 0;
}

int ca_create(const char *dir, const struct ca_source *s, int64_t now_ms, struct buf *record, struct err *err)
{
    struct ca_state state = {.stage = CA_STEADY, .shares_new_keys = s->shares_root_key};
    struct ca_material m;
    int rc;

    if (!identity_trust_domain_ok(s->trust_domain))
        return err_set(err, ERR_INVALID, "'%.*s' is no trust domain: use lower-case letters, digits, '.', '-', '_'",
                       STR_ARG(str_sub(s->trust_domain, 0, 255)));
    if (file_exists(dir) && refuse_existing(dir, err) != 0)
        return -1;
    if (ca_make(s, NULL, now_ms, &m, err) != 0)
        return -1;
    ca_put_material(&state, CA_ROOTS, &m);
    state.texts[CA_SHARED_KEY] = secret_str(&m.shared_pem);
    rc = ca_encode(&state, record, err);
    if (rc == 0 && m.root_key && secret_str(&m.shared_pem).n == 0)
        rc = ca_write_key(dir, CA_ROOT_KEY, m.root_key, s->passphrase, err);
    ca_material_done(&m);
    return rc;
}

/* ---- opening ---- */

struct str ca_passphrase(const struct ca *ca)
{
    return (struct str){ca->passphrase, ca->passphrase_bytes};
}

static char *join(const char *a, const char *b)
{
    struct buf text;

    buf_init(&text, 2 * CA_PEM_MAX);
    buf_adds(&text, a ? a : "");
    buf_adds(&text, b ? b : "");
    return buf_steal(&text);
}

/* The root of the chain alone: there may be more that hosts trust. */
static int find_anchor(struct ca *ca, struct err *err)
{
    struct cert_chain *root = cert_find_pin(ca->current->roots, ca->current->root.pin, err);
    struct buf pem;

    if (!root)
        return -1;
    buf_init(&pem, CA_PEM_MAX);
    cert_pem(root, &pem);
    ca->anchor_pem = buf_steal(&pem);
    cert_free(root);
    return 0;
}

/* `first` is CA_ROOTS or CA_NEXT_ROOTS. */
static struct authority *open_authority(const struct ca *ca, enum ca_text first, bool may_be_locked, struct err *err)
{
    const struct str *texts = &ca->state.texts[first];
    const struct authority_texts t = {.certificate = {"issuer.crt", texts[CA_ISSUER]},
                                      .chain = {"issuer.crt", STR_NONE},
                                      .roots = {"root.crt", texts[CA_ROOTS]},
                                      .key = {"issuer.key", texts[CA_ISSUER_KEY]},
                                      .passphrase = ca_passphrase(ca)};

    return authority_new(&t, may_be_locked, err);
}

static int open_parts(struct ca *ca, bool may_be_locked, struct err *err)
{
    if (ca_decode(ca->record, &ca->arena, &ca->state, err) != 0)
        return -1;
    ca->current = open_authority(ca, CA_ROOTS, may_be_locked, err);
    if (!ca->current || find_anchor(ca, err) != 0)
        return -1;
    if (ca->state.stage != CA_STEADY) {
        ca->next = open_authority(ca, CA_NEXT_ROOTS, may_be_locked, err);
        if (!ca->next)
            return err_wrap(err, "of the rotation");
    }
    if (ca->state.texts[CA_FORMER_ROOT].n)
        ca->former_pem = str_dup(ca->state.texts[CA_FORMER_ROOT]);
    ca->roots_pem = join(ca->current->roots_pem, ca->next && ca->state.new_root ? ca->next->roots_pem : NULL);
    ca->accepted_pem = join(ca->roots_pem, ca->former_pem);
    return 0;
}

static struct ca *open_in(const char *dir, struct str record, struct str passphrase, bool may_be_locked, struct err *err)
{
    struct ca *ca = MEM_NEW(struct ca);

    ca->dir = str_dup(str_from(dir));
    arena_init(&ca->arena);
    ca->record = arena_str(&ca->arena, record);
    if (passphrase.n > sizeof(ca->passphrase)) {
        (void)err_set(err, ERR_LIMIT, "the passphrase has more than %u bytes", CA_PASSPHRASE_MAX);
        return ca_close(ca);
    }
    if (passphrase.n)
        memcpy(ca->passphrase, passphrase.p, passphrase.n);
    ca->passphrase_bytes = passphrase.n;
    if (open_parts(ca, may_be_locked, err) != 0) {
        (void)err_wrap(err, "the certificate authority");
        return ca_close(ca);
    }
    return ca;
}

struct ca *ca_open(const char *dir, struct str record, struct str passphrase, struct err *err)
{
    return open_in(dir, record, passphrase, false, err);
}

struct ca *ca_look(const char *dir, struct str record, struct str passphrase, struct err *err)
{
    return open_in(dir, record, passphrase, true, err);
}

static void free_parts(struct ca *ca)
{
    authority_free(ca->current);
    authority_free(ca->next);
    mem_free(ca->dir);
    mem_free(ca->former_pem);
    mem_free(ca->anchor_pem);
    mem_free(ca->roots_pem);
    mem_free(ca->accepted_pem);
    key_wipe(ca->passphrase, sizeof(ca->passphrase));
    ca_state_wipe(&ca->state);
    key_wipe((char *)(uintptr_t)ca->record.p, ca->record.n);
    arena_done(&ca->arena);
}

struct ca *ca_close(struct ca *ca)
{
    if (!ca)
        return NULL;
    free_parts(ca);
    mem_free(ca);
    return NULL;
}

struct str ca_record(const struct ca *ca)
{
    return ca->record;
}

int ca_load(struct ca *ca, struct str record, struct err *err)
{
    struct ca *fresh = ca_open(ca->dir, record, ca_passphrase(ca), err);

    if (!fresh)
        return -1;
    if (fresh->state.is_of_0_4 && ca_save_shared_keys(ca, err) != 0) {
        ca_close(fresh);
        return -1;
    }
    free_parts(ca);
    *ca = *fresh;
    key_wipe(fresh, sizeof(*fresh));
    mem_free(fresh);
    return 0;
}

/* ---- signing ---- */

/* `list` has room for 2 + CA_NAMES_MAX. */
static int list_names(const struct ca_leaf *leaf, struct cert_name list[2 + CA_NAMES_MAX], struct err *err)
{
    bounded_check(leaf->dns_count + leaf->ip_count, CA_NAMES_MAX);
    if (leaf->holder.n > 0) /* it becomes the last, so programs that read only the first name get the URI */
        *list++ = (struct cert_name){X509_NAME_IS_DIRECTORY, leaf->holder};
    *list++ = (struct cert_name){X509_NAME_IS_URI, leaf->uri};
    for (size_t i = 0; i < leaf->dns_count; i++) {
        struct str name = leaf->dns[i];

        if (name.n == 0 || name.n > 253 || memchr(name.p, 0, name.n))
            return err_set(err, ERR_INVALID, "a DNS name has 1 to 253 characters");
        *list++ = (struct cert_name){X509_NAME_IS_DNS, name};
    }
    for (size_t i = 0; i < leaf->ip_count; i++)
        *list++ = cert_name_of_ip(&leaf->ips[i]);
    return 0;
}

static int check_request(const struct authority *signer, const struct ca_leaf *leaf, struct err *err)
{
    struct identity id;

    if (leaf->uri.n >= CERT_URI_MAX || identity_parse(leaf->uri, &id, err) != 0)
        return err_wrap(err, "cannot sign for '%.*s'", STR_ARG(str_sub(leaf->uri, 0, 200)));
    if (leaf->dns_count + leaf->ip_count > CA_NAMES_MAX)
        return err_set(err, ERR_LIMIT, "a certificate has at most %u DNS and IP names",
                       CA_NAMES_MAX);
    if (leaf->lifetime_ms < 0 || leaf->lifetime_ms > CA_ISSUER_MS)
        return err_set(err, ERR_INVALID, "a certificate lives from 1 ms to %lld days",
                       CA_ISSUER_MS / CA_DAY_MS);
    if (!signer->key)
        return err_set(err, ERR_DENIED, "the issuer's key is encrypted, and there is no passphrase for it");
    return 0;
}

static bool is_valid(const struct authority *a, int64_t now_ms)
{
    return now_ms >= a->issuer.not_before_ms && now_ms <= a->not_after_ms;
}

static int sign(const struct authority *signer, const struct ca_leaf *leaf, int64_t now_ms, struct buf *chain_pem, struct cert_info *info,
                struct err *err)
{
    struct cert_name names[2 + CA_NAMES_MAX];
    int64_t life = leaf->lifetime_ms ? leaf->lifetime_ms : CA_LEAF_MS;
    int64_t until_ms = is_valid(signer, now_ms) ? MIN(now_ms + life, signer->not_after_ms) : now_ms + life;
    int64_t from_ms = MIN(now_ms, signer->not_after_ms); /* servers verify each other at an expired issuer's last moment */
    struct cert_draft d = {.subject_key = {(const char *)leaf->key.der, sizeof(leaf->key.der)},
                           .subject = "O=weft",
                           .issuer_key = signer->key,
                           .issuer = signer->chain,
                           .not_before_ms = MAX(from_ms - lifetime_backdate_ms(until_ms - now_ms), signer->issuer.not_before_ms),
                           .not_after_ms = until_ms,
                           .names = names,
                           .name_count = (leaf->holder.n > 0 ? 2 : 1) + leaf->dns_count + leaf->ip_count};
    struct cert_chain *made = NULL;
    struct buf pem;
    int rc = -1;

    buf_init(&pem, CA_PEM_MAX);
    if (check_request(signer, leaf, err) != 0 || list_names(leaf, names, err) != 0 || cert_write(&d, &pem, err) != 0)
        goto out;
    if (info) {
        made = cert_parse(buf_str(&pem), err);
        if (!made || cert_describe(made, 0, info, err) != 0)
            goto out;
    }
    buf_add(chain_pem, buf_str(&pem));
    buf_adds(chain_pem, signer->chain_pem);
    rc = 0;
out:
    cert_free(made);
    buf_done(&pem);
    return rc;
}

int ca_try_leaf(const struct authority *a, const struct ca_leaf *leaf, int64_t now_ms,
                struct err *err)
{
    struct cert_chain *chain = NULL;
    struct buf pem;
    int rc;

    buf_init(&pem, CA_PEM_MAX);
    if (sign(a, leaf, now_ms, &pem, NULL, err) == 0)
        chain = cert_parse(buf_str(&pem), err);
    rc = chain ? cert_verify(chain, a->roots, CERT_ANY_TIME, CERT_EITHER, NULL, err) : -1;
    cert_free(chain);
    buf_done(&pem);
    return rc;
}

/* A name outside the authority's constraints would make every agent refuse the server, although
 * agents check its URI only. Such names are left out. */
static void keep_permitted_names(const struct authority *a, struct ca_leaf *leaf, int64_t now_ms,
                                 struct str dns[CA_NAMES_MAX], struct addr ips[CA_NAMES_MAX])
{
    const struct ca_leaf all = *leaf, bare = {.key = leaf->key, .uri = leaf->uri};
    struct err err;

    if (check_request(a, &all, &err) || ca_try_leaf(a, &all, now_ms, &err) == 0 ||
        err.code != ERR_DENIED || ca_try_leaf(a, &bare, now_ms, &err))
        return;
    leaf->dns = dns;
    leaf->ips = ips;
    leaf->dns_count = leaf->ip_count = 0;
    for (size_t i = 0; i < all.dns_count + all.ip_count; i++) {
        bool is_dns = i < all.dns_count;
        struct ca_leaf one = bare;

        one.dns = is_dns ? &all.dns[i] : NULL;
        one.dns_count = is_dns;
        one.ips = is_dns ? NULL : &all.ips[i - all.dns_count];
        one.ip_count = !is_dns;
        if (ca_try_leaf(a, &one, now_ms, &err))
            log_warn("an advertised name is left out of the server's certificate: %s", err.text);
        else if (is_dns)
            NEXT_SLOT(dns, leaf->dns_count, CA_NAMES_MAX) = *one.dns;
        else
            NEXT_SLOT(ips, leaf->ip_count, CA_NAMES_MAX) = *one.ips;
    }
}

const struct authority *ca_signer(const struct ca *ca)
{
    return ca->state.stage == CA_ISSUE ? ca->next : ca->current;
}

int ca_sign(const struct ca *ca, const struct ca_leaf *leaf, int64_t now_ms, struct buf *chain_pem, struct cert_info *info,
            struct err *err)
{
    const struct authority *signer = ca_signer(ca);

    if (!is_valid(signer, now_ms) && authority_check_time(signer, now_ms, err) != 0)
        return err_wrap(err, "the issuer cannot sign (make a new one: weft ca rotate)");
    return sign(signer, leaf, now_ms, chain_pem, info, err);
}

bool ca_is_cross_signed(const struct ca *ca)
{
    return ca->state.texts[CA_CROSS].n > 0;
}

bool ca_describe_cross(const struct ca *ca, struct cert_info *out)
{
    const struct str pem = ca->state.texts[CA_CROSS];
    struct err ignored; /* one that cannot be read is not sent */
    struct cert_chain *cross = pem.n ? cert_parse(pem, &ignored) : NULL;
    bool is_read = cross && cert_describe(cross, 0, out, &ignored) == 0;

    cert_free(cross);
    return is_read;
}

bool ca_former_pin(const struct ca *ca, uint8_t pin[HASH_BYTES])
{
    return ca->former_pem && ca_first_pin(str_from(ca->former_pem), pin);
}

/* Empty once it has expired: clients take the first certificate with their token's key for the
 * root, so they would refuse the server. */
static struct str unexpired_cross(const struct ca *ca, int64_t now_ms)
{
    struct cert_info info;
    bool is_usable = ca_describe_cross(ca, &info) && now_ms <= info.not_after_ms;

    return is_usable ? ca->state.texts[CA_CROSS] : STR_NONE;
}

/* By the old issuer until the new one has taken its place: every host knows that, also one that was away. An issuer that has ended signs,
 * too: no host accepts that, but the server starts, and its operator can make a new one. */
int ca_sign_server(const struct ca *ca, const struct ca_leaf *leaf, int64_t now_ms, struct buf *chain_pem, struct err *err)
{
    const struct str cross = unexpired_cross(ca, now_ms);
    struct ca_leaf permitted = *leaf;
    struct str dns[CA_NAMES_MAX];
    struct addr ips[CA_NAMES_MAX];

    keep_permitted_names(ca->current, &permitted, now_ms, dns, ips);
    if (sign(ca->current, &permitted, now_ms, chain_pem, NULL, err) != 0)
        return -1;
    if (cross.n) /* it has the root's key, which tokens name */
        buf_add(chain_pem, cross);
    else
        buf_adds(chain_pem, ca->anchor_pem);
    if (cross.n && ca->former_pem)
        buf_adds(chain_pem, ca->former_pem);
    return 0;
}

/* ---- what there is ---- */

struct str ca_roots_pem(const struct ca *ca)
{
    return str_from(ca->roots_pem);
}

struct str ca_accepted_pem(const struct ca *ca)
{
    return str_from(ca->accepted_pem);
}

const uint8_t *ca_pin(const struct ca *ca)
{
    return ca->current->root.pin;
}

int64_t ca_issuer_not_after_ms(const struct ca *ca)
{
    return ca->current->not_after_ms;
}

/* One of few weeks is replaced later than one of years. */
static bool ends_soon(const struct cert_info *c, int64_t end_ms, int64_t most_ms, int64_t now_ms)
{
    return end_ms - now_ms < MIN(most_ms, (c->not_after_ms - c->not_before_ms) / 5);
}

enum ca_end ca_ends_soon(const struct ca *ca, int64_t now_ms)
{
    const struct authority *a = ca->current;

    if (ca->state.stage != CA_STEADY && now_ms - ca->state.since_ms < STAGE_PATIENCE_MS && now_ms <= a->not_after_ms)
        return CA_END_LATER;
    if (ends_soon(&a->root, a->root.not_after_ms, CA_WARN_ROOT_MS, now_ms))
        return CA_END_ROOT;
    return ends_soon(&a->issuer, a->not_after_ms, CA_WARN_ISSUER_MS, now_ms) ? CA_END_ISSUER : CA_END_LATER;
}

enum ca_end ca_renewal_due(const struct ca *ca, bool has_partner, int64_t now_ms)
{
    const struct authority *a = ca->current;
    int64_t margin_ms = MIN(CA_RENEW_ISSUER_MS, (a->issuer.not_after_ms - a->issuer.not_before_ms) / 3);

    if (ca->state.stage != CA_STEADY || ca->state.texts[CA_SHARED_KEY].n == 0)
        return CA_END_LATER;
    if (ca_is_own_root(ca) && !has_partner && a->root.not_after_ms - now_ms < CA_RENEW_ROOT_MS)
        return CA_END_ROOT;
    if (MAX(a->not_after_ms, now_ms) >= a->root.not_after_ms) /* a new issuer would not last longer */
        return CA_END_LATER;
    return a->not_after_ms - now_ms < margin_ms ? CA_END_ISSUER : CA_END_LATER;
}

void ca_view(const struct ca *ca, struct ca_view *out)
{
    *out = (struct ca_view){.stage = ca->state.stage,
                            .since_ms = ca->state.since_ms,
                            .by_hand = ca->state.by_hand,
                            .new_root = ca->state.new_root,
                            .has_next_cross = ca->state.texts[CA_NEXT_CROSS].n > 0,
                            .change = ca->state.change,
                            .current = ca->current,
                            .next = ca->next,
                            .has_root_key = ca_has_root_key(ca),
                            .shares_root_key = ca->state.texts[CA_SHARED_KEY].n > 0,
                            .shares_next_root_key = ca->state.texts[CA_NEXT_SHARED_KEY].n > 0,
                            .is_own_root = ca_is_own_root(ca),
                            .offline_ms = ca->state.offline_ms,
                            .renewed_end_ms = ca->state.renewed_end_ms,
                            .is_locked = ca_signer(ca)->key == NULL,
                            .former_pem = ca->former_pem};
}
